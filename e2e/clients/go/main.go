// Command clients uses etcd's own Go client, and all that comes with it, against running members.
//
// Usage: clients HOST:PORT[,HOST:PORT...]. It prints one line per step that held and exits 1 at the first that does not. When
// it prints "lose the first member", that one is to be killed, and a line on standard input says so.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"quorate.io/e2e/clients/steps"
)

func main() {
	endpoints := strings.Split(os.Args[1], ",")
	ctx, cancel := context.WithTimeout(context.Background(), 6*steps.Wait)
	defer cancel()
	writer, reader := steps.Connect(endpoints[0]), steps.Connect(endpoints[len(endpoints)-1])
	defer writer.Close()
	defer reader.Close()

	put := steps.Must[*clientv3.PutResponse]("put")(writer.Put(ctx, "/go/a", "1"))
	got := steps.Must[*clientv3.GetResponse]("get")(reader.Get(ctx, "/go/a"))
	steps.Check("a put through one member is read through another", len(got.Kvs) == 1 && string(got.Kvs[0].Value) == "1", got)
	steps.Check("it has the revision of its response", got.Kvs[0].ModRevision == put.Header.Revision, got)

	// A watch from the past and a live one see the same.
	watching, stop := context.WithCancel(ctx)
	past := reader.Watch(watching, "/go/", clientv3.WithPrefix(), clientv3.WithRev(put.Header.Revision), clientv3.WithPrevKV())
	live := writer.Watch(watching, "/go/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	steps.Check("a watch is created", (<-live).Created, nil)
	steps.Must[*clientv3.PutResponse]("put again")(writer.Put(ctx, "/go/a", "2"))
	txn := steps.Must[*clientv3.TxnResponse]("transaction")(writer.Txn(ctx).
		If(clientv3.Compare(clientv3.Value("/go/a"), "=", "2")).
		Then(clientv3.OpPut("/go/b", "3"), clientv3.OpDelete("/go/a")).Commit())
	steps.Check("its compare held", txn.Succeeded, txn)
	shapes := func(events <-chan clientv3.WatchResponse, count int) []string {
		var seen []string
		for len(seen) < count {
			response, open := <-events
			// Not a step: how many messages carry the events is the server's choice.
			if !open || response.Err() != nil {
				steps.Check("the watch continues", false, response.Err())
			}
			for _, event := range response.Events {
				shape := fmt.Sprintf("%s %s=%s@%d", event.Type, event.Kv.Key, event.Kv.Value, event.Kv.ModRevision-put.Header.Revision)
				if event.PrevKv != nil {
					shape += " was " + string(event.PrevKv.Value)
				}
				seen = append(seen, shape)
			}
		}
		return seen
	}
	fromPast := strings.Join(shapes(past, 4), "; ")
	steps.Check("a watch from the past sees everything in order",
		fromPast == "PUT /go/a=1@0; PUT /go/a=2@1 was 1; PUT /go/b=3@2; DELETE /go/a=@2 was 2", fromPast)
	fromNow := strings.Join(shapes(live, 3), "; ")
	steps.Check("a live watch sees what came after it", fromNow == "PUT /go/a=2@1; PUT /go/b=3@2; DELETE /go/a=@2", fromNow)
	stop()

	lease := steps.Must[*clientv3.LeaseGrantResponse]("grant")(writer.Grant(ctx, 10))
	expiring := reader.Watch(ctx, "/go/leased")
	steps.Must[*clientv3.PutResponse]("put under a lease")(writer.Put(ctx, "/go/leased", "x", clientv3.WithLease(lease.ID)))
	renewed := steps.Must[*clientv3.LeaseKeepAliveResponse]("renewal through another member")(reader.KeepAliveOnce(ctx, lease.ID))
	steps.Check("it has its whole time again", renewed.TTL == 10, renewed.TTL)
	expired := shapes(expiring, 2)
	steps.Check("an expired lease deletes its key", strings.HasPrefix(expired[1], "DELETE /go/leased"), expired)

	session := steps.Must[*concurrency.Session]("session")(concurrency.NewSession(writer, concurrency.WithTTL(10)))
	mutex := concurrency.NewMutex(session, "/go/lock")
	steps.Check("a lock is taken", mutex.Lock(ctx) == nil, nil)
	other := steps.Must[*concurrency.Session]("second session")(concurrency.NewSession(reader, concurrency.WithTTL(10)))
	steps.Check("a taken lock is not had twice", concurrency.NewMutex(other, "/go/lock").TryLock(ctx) == concurrency.ErrLocked, nil)
	steps.Check("a lock is given back", mutex.Unlock(ctx) == nil, nil)

	layers(ctx, writer, reader, endpoints)
	names(ctx, writer, reader, endpoints)
	recipes(ctx, writer, reader)
	loss(ctx, endpoints)
}
