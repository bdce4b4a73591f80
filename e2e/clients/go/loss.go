package main

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"quorate.io/e2e/clients/steps"
)

// loss holds what lasts, has the first member killed, which is the leader, and continues.
func loss(ctx context.Context, endpoints []string) {
	all := steps.Connect(endpoints...)
	defer all.Close()
	session := steps.Must[*concurrency.Session]("a session that lasts")(concurrency.NewSession(all, concurrency.WithTTL(30)))
	mutex := concurrency.NewMutex(session, "/held")
	steps.Check("a lock that lasts", mutex.Lock(ctx) == nil, nil)
	before := steps.Must[*clientv3.PutResponse]("put before the loss")(all.Put(ctx, "/loss/before", "x"))
	changes := all.Watch(ctx, "/loss/", clientv3.WithPrefix(), clientv3.WithRev(before.Header.Revision+1))

	steps.LoseTheFirstMember()
	// A put that was under way when the leader went may fail.
	var err error
	for err = context.Canceled; err != nil && ctx.Err() == nil; {
		_, err = all.Put(ctx, "/loss/after", "x")
	}
	steps.Check("writes continue", err == nil, err)
	got := steps.Must[*clientv3.GetResponse]("get after the loss")(all.Get(ctx, "/loss/before"))
	steps.Check("nothing is lost", len(got.Kvs) == 1 && got.Kvs[0].ModRevision == before.Header.Revision, got)
	change := <-changes
	steps.Check("a watch continues", change.Err() == nil && string(change.Events[0].Kv.Key) == "/loss/after", change)
	held := steps.Must[*clientv3.TxnResponse]("ask for the lock")(all.Txn(ctx).If(mutex.IsOwner()).Commit())
	steps.Check("a lock is still held", held.Succeeded, held)
	steps.Check("and given back", mutex.Unlock(ctx) == nil, nil)
}
