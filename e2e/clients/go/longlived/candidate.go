package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// inOffice is for how long an elected one stays.
const inOffice = 500 * time.Millisecond

var officeHolder held

// stand campaigns, proclaims, resigns, and so on, in one session for as long as that lives.
func (w *world) stand(running context.Context, number int) {
	name := fmt.Sprintf("candidate %d", number+1)
	client := w.connect(w.endpoints...)
	defer client.Close()
	for running.Err() == nil {
		session := w.open(running, client, name)
		if session == nil {
			return
		}
		for term := 0; running.Err() == nil && !session.ended(); term++ {
			election := concurrency.NewElection(session.Session, prefix+"office")
			if err := election.Campaign(running, fmt.Sprintf("%s, term %d", name, term)); err != nil {
				session.failed(running, "campaigning", err)
				session.release(running, prefix+"office")
				continue
			}
			officeHolder.take(session)
			w.report.count("terms")
			time.Sleep(inOffice)
			ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
			if err := election.Proclaim(ctx, fmt.Sprintf("%s, still in term %d", name, term)); err != nil {
				w.report.failed(err)
			}
			officeHolder.leave(session)
			if err := election.Resign(ctx); err != nil {
				w.report.failed(err)
				session.release(running, prefix+"office")
			}
			cancel()
		}
		session.close()
	}
}

// observe follows who is in office, through all members and through each alone.
func (w *world) observe(running context.Context) *sync.WaitGroup {
	var observers sync.WaitGroup
	w.reaching(func(client *clientv3.Client, at string) {
		observers.Add(1)
		go func() {
			defer observers.Done()
			defer client.Close()
			w.follow(running, client, "observer at "+at)
		}()
	})
	return &observers
}

// follow sees every leader once and in order: a later one was created later, and a new word of the same one has a later revision.
func (w *world) follow(running context.Context, client *clientv3.Client, name string) {
	session := w.open(running, client, name)
	if session == nil {
		return
	}
	var created, modified int64
	for running.Err() == nil {
		// One that was closed begins again with the leader that it may have seen.
		first := true
		for seen := range concurrency.NewElection(session.Session, prefix+"office").Observe(running) {
			w.report.count("leaders observed")
			leader := seen.Kvs[0]
			detail := fmt.Sprintf("leader of revision %d, changed at %d, after %d and %d", leader.CreateRevision, leader.ModRevision, created, modified)
			switch {
			case leader.CreateRevision < created, leader.CreateRevision == created && leader.ModRevision < modified:
				w.report.saw(name, "old", detail)
			case leader.ModRevision == modified && !first:
				w.report.saw(name, "repeat", detail)
			}
			first = false
			created, modified = leader.CreateRevision, leader.ModRevision
		}
		if running.Err() == nil {
			w.report.saw(name, "end", "observing: the channel was closed")
			time.Sleep(pauseBetween)
		}
	}
	session.close()
}
