package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// held is who thinks that it has the one lock, or the one office.
type held struct {
	mutex sync.Mutex
	by    *session
}

// take says that `by` has it now. A previous holder that has not released it must have lost its lease: etcd takes a lease back a
// moment before its client gives it up.
func (h *held) take(by *session) {
	h.mutex.Lock()
	before := h.by
	h.by = by
	h.mutex.Unlock()
	if before == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	if left, err := by.client.TimeToLive(ctx, before.Lease()); err == nil && left.TTL > 0 {
		by.report.saw(by.name, "twice", fmt.Sprintf("%s has it too, and its lease lives for %d s", before.name, left.TTL))
	}
}

// leave comes before the key is deleted.
func (h *held) leave(by *session) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.by == by {
		h.by = nil
	}
}

// session is one of etcd's, of which is known when it was renewed last.
type session struct {
	*concurrency.Session
	name   string
	client *clientv3.Client
	report *report
}

// open makes a session, however long it takes; nil when the run is over.
func (w *world) open(running context.Context, client *clientv3.Client, name string) *session {
	for running.Err() == nil {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		lease, err := client.Grant(ctx, int64(w.ttl))
		cancel()
		if err != nil {
			w.report.failed(err)
			time.Sleep(pauseBetween)
			continue
		}
		renewed := time.Now()
		renewals, err := client.KeepAlive(context.Background(), lease.ID)
		if err != nil {
			w.report.saw(name, "end", "renewals do not begin: "+err.Error())
			continue
		}
		inner, err := concurrency.NewSession(client, concurrency.WithLease(lease.ID))
		if err != nil {
			w.report.saw(name, "end", "the session does not begin: "+err.Error())
			continue
		}
		opened := &session{Session: inner, name: name, client: client, report: w.report}
		go func() {
			for range renewals {
				renewed = time.Now()
			}
			if running.Err() == nil {
				quiet := time.Since(renewed).Seconds()
				w.report.say(line{Client: name, Saw: "end", Why: "the session ended", Quiet: quiet, TTL: w.ttl})
			}
		}()
		return opened
	}
	return nil
}

func (s *session) ended() bool {
	select {
	case <-s.Done():
		return true
	default:
		return false
	}
}

// failed reports a wait that ended with an error. One that ended because the lease is gone is the session's end, which is reported once and
// with what explains it.
func (s *session) failed(running context.Context, doing string, err error) {
	if errors.Is(err, rpctypes.ErrLeaseNotFound) || errors.Is(err, concurrency.ErrSessionExpired) {
		select {
		case <-s.Done():
			return
		case <-time.After(requestTimeout):
			// The lease is gone, and yet renewed.
		}
	}
	if running.Err() == nil {
		s.report.saw(s.name, "end", doing+": "+err.Error())
	}
	time.Sleep(pauseBetween)
}

// release deletes the session's key of a lock or election, and retries until that is acknowledged. A session always uses the same key, and a
// request that timed out may be applied much later, as in etcd. So each request names the revision of the key, which Mutex.Unlock does not.
func (s *session) release(running context.Context, name string) {
	key := fmt.Sprintf("%s/%x", name, s.Lease())
	for running.Err() == nil {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		found, err := s.client.Get(ctx, key)
		if err == nil && len(found.Kvs) > 0 {
			isSame := clientv3.Compare(clientv3.CreateRevision(key), "=", found.Kvs[0].CreateRevision)
			_, err = s.client.Txn(ctx).If(isSame).Then(clientv3.OpDelete(key)).Commit()
		}
		cancel()
		if err == nil {
			return
		}
		s.report.failed(err)
		time.Sleep(pauseBetween)
	}
}

// close gives the lease back, if it can.
func (s *session) close() {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	_, _ = s.client.Revoke(ctx, s.Lease())
}

var lockHolder held

// lock waits for the one lock, writes under it, gives it back, and so on, in one session for as long as that lives.
func (w *world) lock(running context.Context, number int) {
	name := fmt.Sprintf("locker %d", number+1)
	client := w.connect(w.endpoints...)
	defer client.Close()
	for running.Err() == nil {
		session := w.open(running, client, name)
		if session == nil {
			return
		}
		mutex := concurrency.NewMutex(session.Session, prefix+"lock")
		for running.Err() == nil && !session.ended() {
			if err := mutex.Lock(running); err != nil {
				session.failed(running, "waiting for the lock", err)
				continue
			}
			lockHolder.take(session)
			w.report.count("locks")
			for range 3 {
				w.writeUnderLock(name, client, mutex)
				time.Sleep(pauseBetween)
			}
			lockHolder.leave(session)
			session.release(running, prefix+"lock")
		}
		session.close()
	}
}

// writeUnderLock writes the age of the lock's key, if it still is the holder's: ages may only rise, across all holders.
func (w *world) writeUnderLock(name string, client *clientv3.Client, mutex *concurrency.Mutex) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	const guarded = prefix + "guarded"
	owner, err := client.Txn(ctx).If(mutex.IsOwner()).Then(clientv3.OpGet(mutex.Key()), clientv3.OpGet(guarded)).Commit()
	if err != nil || !owner.Succeeded {
		w.report.count("writes under a lock that did not happen")
		return
	}
	age := owner.Responses[0].GetResponseRange().Kvs[0].CreateRevision
	if before := owner.Responses[1].GetResponseRange().Kvs; len(before) > 0 {
		if last, _ := strconv.ParseInt(string(before[0].Value), 10, 64); last > age {
			w.report.saw(name, "twice", fmt.Sprintf("a lock of revision %d wrote before that of revision %d was gone", last, age))
		}
	}
	written, err := client.Txn(ctx).If(mutex.IsOwner()).Then(clientv3.OpPut(guarded, strconv.FormatInt(age, 10))).Commit()
	if err == nil && written.Succeeded {
		w.report.done()
	}
}
