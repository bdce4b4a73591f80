package main

import (
	"encoding/json"
	"maps"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// line is one thing that a client saw.
type line struct {
	// Seconds since 1970.
	At float64 `json:"at"`
	// Who saw it, such as "watch of m1".
	Client string `json:"client"`
	// What: started, end, gap, repeat, reorder, old, twice (two held one lock), silence (a watch that delivers nothing any more), summary.
	Saw string `json:"saw"`
	// The error, or the two values that do not fit.
	Why string `json:"why,omitempty"`
	// Of an ended session: seconds since its last renewal, and its time to live.
	Quiet float64 `json:"quiet,omitempty"`
	TTL   int     `json:"ttl,omitempty"`
	// Of the summary.
	Counts map[string]int `json:"counts,omitempty"`
	// Of the summary: the longest time from one write that was done to the next, over all writers, in seconds.
	Pause float64 `json:"pause,omitempty"`
	// Of the summary: the longest time from a put to its event, by watcher, in seconds.
	Late map[string]float64 `json:"late,omitempty"`
}

// report writes lines and keeps the counts.
type report struct {
	mutex  sync.Mutex
	output *json.Encoder
	counts map[string]int
	// When any write was done last.
	wrote time.Time
	pause time.Duration
	lates map[string]float64
}

func newReport() *report {
	return &report{output: json.NewEncoder(os.Stdout), counts: map[string]int{}, lates: map[string]float64{}}
}

func (r *report) say(l line) {
	l.At = float64(time.Now().UnixMilli()) / 1000
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if err := r.output.Encode(l); err != nil {
		// The reader has exited.
		os.Exit(1)
	}
}

func (r *report) saw(client, what, why string) {
	r.say(line{Client: client, Saw: what, Why: why})
}

func (r *report) count(what string) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.counts[what]++
}

// failed counts a request without a response by its error, ignoring the address of a broken connection.
func (r *report) failed(err error) {
	why := err.Error()
	if status.Code(err) == codes.Unavailable && !strings.Contains(why, "etcdserver") {
		why = "connection lost"
	}
	r.count("failed: " + why)
}

// done counts a write that was acknowledged.
func (r *report) done() {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.counts["writes"]++
	now := time.Now()
	if !r.wrote.IsZero() {
		r.pause = max(r.pause, now.Sub(r.wrote))
	}
	r.wrote = now
}

// late notes how long ago something was written that a watcher gets now; `written` are milliseconds since 1970.
func (r *report) late(watcher, written string) {
	milliseconds, err := strconv.ParseInt(written, 10, 64)
	if err != nil {
		return
	}
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.lates[watcher] = max(r.lates[watcher], time.Since(time.UnixMilli(milliseconds)).Seconds())
}

// summary is the last line.
func (r *report) summary() {
	r.mutex.Lock()
	last := line{Client: "all", Saw: "summary", Counts: maps.Clone(r.counts), Pause: r.pause.Seconds(), Late: maps.Clone(r.lates)}
	r.mutex.Unlock()
	r.say(last)
}
