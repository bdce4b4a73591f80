package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A member without a leader rejects the next watch immediately.
const pauseAfterEnd = 300 * time.Millisecond

// A value that is written a second time is recognized among so many of its key.
const valuesKept = 32

// cell is what a watcher knows of one key.
type cell struct {
	version, revision int64
	values            []string
}

// watcher lists all keys once and then lives on the events alone, as caches do.
type watcher struct {
	name     string
	client   *clientv3.Client
	report   *report
	required bool // that its member knows a leader
	cells    map[string]*cell
	listed   bool

	// Shared with who waits for it at the end.
	mutex    sync.Mutex
	revision int64 // of the last event, or of the list
}

// watchAll starts two watchers through all members and two at each: one of them requires a leader.
func (w *world) watchAll() []*watcher {
	var watchers []*watcher
	w.reaching(func(client *clientv3.Client, at string) {
		for _, required := range []bool{false, true} {
			name := "watch at " + at
			if required {
				name = "leader-requiring " + name
			}
			watcher := &watcher{name: name, client: client, report: w.report, required: required, cells: map[string]*cell{}}
			watchers = append(watchers, watcher)
			go watcher.run()
		}
	})
	return watchers
}

// run lasts as long as the process. A watch that ended resumes after the last event; after a compaction the keys are listed again.
func (w *watcher) run() {
	ctx := context.Background()
	if w.required {
		ctx = clientv3.WithRequireLeader(ctx)
	}
	for {
		if !w.listed {
			if w.list() != nil {
				time.Sleep(pauseBetween)
				continue
			}
		}
		options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithRev(w.seen() + 1), clientv3.WithProgressNotify()}
		watching, stop := context.WithCancel(ctx)
		why := "the channel was closed without a reason"
		for response := range w.client.Watch(watching, prefix+"keys/", options...) {
			if err := response.Err(); err != nil {
				why = err.Error()
				w.listed = response.CompactRevision == 0
			}
			w.take(response)
		}
		stop()
		w.report.saw(w.name, "end", why)
		time.Sleep(pauseAfterEnd)
	}
}

func (w *watcher) list() error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	response, err := w.client.Get(ctx, prefix+"keys/", clientv3.WithPrefix())
	if err != nil {
		w.report.failed(err)
		return err
	}
	if response.Header.Revision < w.seen() {
		w.report.saw(w.name, "old", fmt.Sprintf("a list of revision %d after %d", response.Header.Revision, w.seen()))
	}
	w.cells = map[string]*cell{}
	for _, pair := range response.Kvs {
		w.cells[string(pair.Key)] = &cell{version: pair.Version, revision: pair.ModRevision, values: []string{string(pair.Value)}}
	}
	w.listed = true
	w.reach(response.Header.Revision)
	return nil
}

func (w *watcher) take(response clientv3.WatchResponse) {
	if response.IsProgressNotify() {
		// From now on nothing up to this revision may come, and a watch that breaks resumes after it.
		w.reach(response.Header.Revision)
	}
	for _, event := range response.Events {
		w.report.count("events")
		w.event(event)
	}
}

// event compares one with what this watcher knows: versions of a key count from 1 and leave nothing out.
func (w *watcher) event(event *clientv3.Event) {
	key, revision := string(event.Kv.Key), event.Kv.ModRevision
	known := w.cells[key]
	if known == nil {
		known = &cell{}
		w.cells[key] = known
	}
	detail := fmt.Sprintf("%v %s, version %d, revision %d; known were version %d, revision %d, and revision %d of all",
		event.Type, key, event.Kv.Version, revision, known.version, known.revision, w.seen())
	version := known.version + 1
	if event.Type == mvccpb.Event_DELETE {
		version = 0
	}
	switch {
	case revision <= known.revision:
		w.report.saw(w.name, "repeat", detail)
		return
	case revision <= w.seen():
		// Every writer changes one key a revision.
		w.report.saw(w.name, "reorder", detail)
	case event.Kv.Version != version || (version == 0 && known.version == 0):
		w.report.saw(w.name, "gap", detail)
	}
	if event.Type == mvccpb.Event_PUT {
		value := string(event.Kv.Value)
		if slices.Contains(known.values, value) {
			w.report.saw(w.name, "repeat", "the write of "+value+" happened twice: "+detail)
		}
		if written, _, _ := strings.Cut(value, " "); written != "" {
			w.report.late(w.name, written)
		}
		known.values = append(known.values, value)
		known.values = known.values[max(0, len(known.values)-valuesKept):]
	}
	known.version, known.revision = event.Kv.Version, revision
	w.reach(revision)
}

func (w *watcher) seen() int64 {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	return w.revision
}

func (w *watcher) reach(revision int64) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	w.revision = max(w.revision, revision)
}

// settle waits until every watcher has delivered the last write. The members serve and all writers have stopped.
func (w *world) settle(watchers []*watcher) {
	// The one of all members, which has learned where those are that joined.
	client := watchers[0].client
	deadline := time.Now().Add(settleTimeout)
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	last, err := client.Put(ctx, prefix+"keys/last", "")
	for ; err != nil; last, err = client.Put(ctx, prefix+"keys/last", "") {
		if ctx.Err() != nil {
			w.report.saw("all", "silence", "no last write within "+settleTimeout.String()+": "+err.Error())
			return
		}
		time.Sleep(pauseBetween)
	}
	for _, watcher := range watchers {
		for watcher.seen() < last.Header.Revision {
			if time.Now().After(deadline) {
				why := fmt.Sprintf("revision %d was written %v ago, the last event had %d", last.Header.Revision, settleTimeout, watcher.seen())
				w.report.saw(watcher.name, "silence", why)
				break
			}
			time.Sleep(pauseBetween)
		}
	}
}
