package main

import (
	"context"
	"fmt"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/leasing"
	"go.etcd.io/etcd/client/v3/mirror"
	"go.etcd.io/etcd/client/v3/namespace"
	"go.etcd.io/etcd/client/v3/ordering"

	"quorate.io/e2e/clients/steps"
)

// More than the mirror reads in one request (1,000), so that it needs a second page.
const mirrored = 1100

// layers uses what etcd's client lays over its plain calls: namespace, leasing, ordering and mirror.
func layers(ctx context.Context, writer, reader *clientv3.Client, endpoints []string) {
	inNamespace(ctx, reader, endpoints)
	leased(ctx, writer, reader)
	ordered(ctx, writer, endpoints)
	mirrors(ctx, writer, reader)
}

func inNamespace(ctx context.Context, reader *clientv3.Client, endpoints []string) {
	inside := steps.Connect(endpoints...)
	defer inside.Close()
	inside.KV = namespace.NewKV(inside.KV, "/space/")
	inside.Watcher = namespace.NewWatcher(inside.Watcher, "/space/")
	inside.Lease = namespace.NewLease(inside.Lease, "/space/")

	lease := steps.Must[*clientv3.LeaseGrantResponse]("grant in a namespace")(inside.Grant(ctx, 60))
	put := steps.Must[*clientv3.PutResponse]("put in a namespace")(inside.Put(ctx, "a", "1", clientv3.WithLease(lease.ID)))
	got := steps.Must[*clientv3.GetResponse]("get from outside")(reader.Get(ctx, "/space/a"))
	steps.Check("the namespace is a prefix", len(got.Kvs) == 1, got)
	event := <-inside.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(put.Header.Revision))
	steps.Check("a watch sees the key as in the namespace", len(event.Events) == 1 && string(event.Events[0].Kv.Key) == "a", event)
	lives := steps.Must[*clientv3.LeaseTimeToLiveResponse]("time to live")(inside.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys()))
	steps.Check("so does its lease", len(lives.Keys) == 1 && string(lives.Keys[0]) == "a", lives)
}

// leased has two clients cache a key, each of which gives it up when the other writes.
func leased(ctx context.Context, writer, reader *clientv3.Client) {
	steps.Must[*clientv3.PutResponse]("put what is cached")(writer.Put(ctx, "/cached", "1"))
	here, closeHere, err := leasing.NewKV(writer, "/leasing/")
	steps.Check("a leasing client", err == nil, err)
	defer closeHere()
	there, closeThere, err := leasing.NewKV(reader, "/leasing/")
	steps.Check("another one", err == nil, err)
	defer closeThere()

	for _, value := range []string{"1", "2", "3"} {
		got := steps.Must[*clientv3.GetResponse]("get through the cache")(here.Get(ctx, "/cached"))
		steps.Check("the cache has what was written last", string(got.Kvs[0].Value) == value, got)
		next := string(value[0] + 1)
		steps.Must[*clientv3.TxnResponse]("write through the other cache")(there.Txn(ctx).
			If(clientv3.Compare(clientv3.Value("/cached"), "=", value)).Then(clientv3.OpPut("/cached", next)).Commit())
	}
}

// ordered reads from whichever member comes next, with a client that rejects older revisions.
func ordered(ctx context.Context, writer *clientv3.Client, endpoints []string) {
	all := steps.Connect(endpoints...)
	defer all.Close()
	older := 0
	reads := ordering.NewKV(all.KV, func(clientv3.Op, clientv3.OpResponse, int64) error {
		older++
		return nil // Asks the next member.
	})
	var last int64
	for number := range 30 {
		put := steps.Get(writer.Put(ctx, "/ordered", fmt.Sprint(number)))
		got := steps.Get(reads.Get(ctx, "/ordered", clientv3.WithSerializable()))
		if got.Header.Revision < last || got.Header.Revision > put.Header.Revision {
			steps.Expect("revisions do not fall", false, fmt.Sprintf("%d after %d, %d older responses", got.Header.Revision, last, older))
		}
		last = got.Header.Revision
	}
	steps.Check("serializable reads in order", true, nil)
}

func mirrors(ctx context.Context, writer, reader *clientv3.Client) {
	for from := 0; from < mirrored; from += 100 {
		var puts []clientv3.Op
		for number := from; number < from+100; number++ {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("/mirrored/%04d", number), fmt.Sprint(number)))
		}
		steps.Get(writer.Txn(ctx).Then(puts...).Commit())
	}
	syncer := mirror.NewSyncer(reader, "/mirrored/", 0)
	pages, failed := syncer.SyncBase(ctx)
	var keys []string
	for page := range pages {
		for _, kv := range page.Kvs {
			keys = append(keys, string(kv.Key))
		}
	}
	err := <-failed
	steps.Check("a mirror copies everything", err == nil && len(keys) == mirrored && strings.HasSuffix(keys[mirrored-1], "/1099"), err)
	updates := syncer.SyncUpdates(ctx)
	steps.Must[*clientv3.PutResponse]("put what is mirrored")(writer.Put(ctx, "/mirrored/new", "x"))
	update := <-updates
	steps.Check("and then what changes", len(update.Events) == 1 && string(update.Events[0].Kv.Key) == "/mirrored/new", update)
}
