package main

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
	"go.etcd.io/etcd/client/v3/naming/resolver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"

	"quorate.io/e2e/clients/steps"
)

// names registers a gRPC service in the store and calls it by its name. The service is the members' own health.
func names(ctx context.Context, writer, reader *clientv3.Client, addresses []string) {
	manager, err := endpoints.NewManager(writer, "services/health")
	steps.Check("a manager of endpoints", err == nil, err)
	err = manager.AddEndpoint(ctx, "services/health/gone", endpoints.Endpoint{Addr: "127.0.0.1:1"})
	steps.Check("a service is registered", err == nil, err)

	builder, err := resolver.NewBuilder(reader)
	steps.Check("a resolver", err == nil, err)
	// Without an explicit authority, the call would name the service instead of a host, which Rust's h2 rejects.
	connection, err := grpc.NewClient("etcd:///services/health", grpc.WithResolvers(builder), grpc.WithAuthority("health"),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	steps.Check("a connection by name", err == nil, err)
	defer connection.Close()
	health := grpc_health_v1.NewHealthClient(connection)
	_, err = health.Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	steps.Check("no server listens there", err != nil, err)

	// Moves while it is called, which the resolver learns by its watch.
	err = manager.Update(ctx, []*endpoints.UpdateWithOpts{
		endpoints.NewDeleteUpdateOpts("services/health/gone"),
		endpoints.NewAddUpdateOpts("services/health/here", endpoints.Endpoint{Addr: addresses[1], Metadata: "here"}),
	})
	steps.Check("the service moves", err == nil, err)
	for err = context.Canceled; err != nil && ctx.Err() == nil; {
		_, err = health.Check(ctx, &grpc_health_v1.HealthCheckRequest{}, grpc.WaitForReady(true))
	}
	steps.Check("it is found where it is now", err == nil, err)
	listed, err := manager.List(ctx)
	steps.Check("it is listed", err == nil && len(listed) == 1 && listed["services/health/here"].Metadata == "here", listed)
}
