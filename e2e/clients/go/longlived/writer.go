package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// pauseBetween two requests of a writer.
const pauseBetween = 40 * time.Millisecond

// owned is a key that one writer alone changes, and what that writer knows of it.
type owned struct {
	key string
	// The last change that was acknowledged: its revision, and whether it deleted.
	revision int64
	deleted  bool
	// Deletes and puts whose outcome is unknown: each may still happen, once.
	lostDeletes, lostPuts int
}

// write puts, deletes and reads dedicated keys through all members, one request at a time. Each response must be as new as
// the previous one.
func (w *world) write(running context.Context, number int) {
	name := fmt.Sprintf("writer %d", number+1)
	client := w.connect(w.endpoints...)
	defer client.Close()
	keys := make([]*owned, keysPerWriter)
	for index := range keys {
		keys[index] = &owned{key: fmt.Sprintf("%skeys/%d/%d", prefix, number, index), deleted: true}
	}
	var newest int64
	for value := 0; running.Err() == nil; value++ {
		key := keys[rand.IntN(len(keys))]
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		var revision int64
		var err error
		switch rand.IntN(8) {
		case 0:
			revision, err = key.delete(ctx, client, w.report, name)
		case 1, 2:
			revision, err = key.get(ctx, client, w.report, name)
		default:
			revision, err = key.put(ctx, client, w.report, name, value)
		}
		cancel()
		if err != nil {
			w.report.failed(err)
		} else if revision < newest {
			w.report.saw(name, "old", fmt.Sprintf("revision %d after %d", revision, newest))
		}
		newest = max(newest, revision)
		time.Sleep(pauseBetween)
	}
}

func (k *owned) put(ctx context.Context, client *clientv3.Client, report *report, name string, value int) (int64, error) {
	// Watchers compute the event's delay from the time.
	response, err := client.Put(ctx, k.key, fmt.Sprintf("%d %d", time.Now().UnixMilli(), value), clientv3.WithPrevKV())
	if err != nil {
		k.lostPuts++
		return 0, err
	}
	report.done()
	k.follows(report, name, response.PrevKv)
	k.revision, k.deleted = response.Header.Revision, false
	return k.revision, nil
}

func (k *owned) delete(ctx context.Context, client *clientv3.Client, report *report, name string) (int64, error) {
	response, err := client.Delete(ctx, k.key, clientv3.WithPrevKV())
	if err != nil {
		k.lostDeletes++
		return 0, err
	}
	report.done()
	var before *mvccpb.KeyValue
	if len(response.PrevKvs) > 0 {
		before = response.PrevKvs[0]
	}
	k.follows(report, name, before)
	k.revision, k.deleted = response.Header.Revision, true
	return k.revision, nil
}

func (k *owned) get(ctx context.Context, client *clientv3.Client, report *report, name string) (int64, error) {
	response, err := client.Get(ctx, k.key)
	if err != nil {
		return 0, err
	}
	report.count("reads")
	var now *mvccpb.KeyValue
	if len(response.Kvs) > 0 {
		now = response.Kvs[0]
	}
	k.follows(report, name, now)
	return response.Header.Revision, nil
}

// follows reports a value that is older than this writer's last response, which no unknown outcome explains.
func (k *owned) follows(report *report, name string, found *mvccpb.KeyValue) {
	switch {
	case found == nil && !k.deleted:
		if k.lostDeletes == 0 {
			report.saw(name, "old", fmt.Sprintf("%s is not there; it was put at revision %d", k.key, k.revision))
		}
		k.lostDeletes = max(0, k.lostDeletes-1)
		k.deleted = true
	case found != nil && found.ModRevision < k.revision:
		report.saw(name, "old", fmt.Sprintf("%s has revision %d after %d", k.key, found.ModRevision, k.revision))
	case found != nil && found.ModRevision > k.revision:
		if k.lostPuts == 0 {
			report.saw(name, "repeat", fmt.Sprintf("%s was put once more at revision %d, after %d", k.key, found.ModRevision, k.revision))
		}
		// All of them may have happened since, the last one being seen.
		k.revision, k.deleted = found.ModRevision, false
	}
}
