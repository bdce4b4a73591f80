// Command longlived runs long-lived clients that write, watch, hold locks and stand for election, all on etcd's own
// Go client. It continues until its input ends, and prints a JSON line for everything that a user of that client would have noticed: a watch, a
// session or a lock that ended, an event that was left out, came twice or out of order, a value that was old. It judges nothing: what
// etcd's servers show their clients too is known by who reads the lines (e2e/src/chaos/longlived).
//
// Usage: longlived [--cacert FILE --cert FILE --key FILE] [--ttl SECONDS] [--each] HOST:PORT[,HOST:PORT...]
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	// A request without a response by then has an unknown outcome.
	requestTimeout = 5 * time.Second
	// A client of all members learns so often which there are.
	syncInterval = 2 * time.Second
	// All keys are below it.
	prefix = "longlived/"
	// Writers, and the keys that each has for itself.
	writers, keysPerWriter = 2, 4
	// Those who want the one lock, and the one office.
	lockers, candidates = 3, 2
	// After the last write a watch that has not delivered it by then never will. A client waits up to some ten seconds
	// before it calls a member again that was away.
	settleTimeout = 40 * time.Second
)

// world is what all clients of the run share.
type world struct {
	report    *report
	endpoints []string
	tls       *tls.Config
	ttl       int
	// Whether there are also clients that know one member alone.
	each bool
}

// connect makes a client of its own, as every program has.
func (w *world) connect(endpoints ...string) *clientv3.Client {
	var follow time.Duration
	if len(endpoints) == len(w.endpoints) {
		follow = syncInterval
	}
	client, err := clientv3.New(clientv3.Config{
		AutoSyncInterval: follow,
		Endpoints:        endpoints,
		TLS:              w.tls,
		// A lease whose first renewal gets no response is abandoned a second after this time, and by default long before its own end.
		DialTimeout:          time.Duration(w.ttl-1) * time.Second,
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 3 * time.Second,
		Logger:               zap.NewNop(),
	})
	if err != nil {
		fail("connect to %v: %v", endpoints, err)
	}
	return client
}

// reaching calls for a client of all members and, if there are to be any, for clients of one each.
func (w *world) reaching(start func(client *clientv3.Client, at string)) {
	start(w.connect(w.endpoints...), "all")
	if w.each {
		for _, endpoint := range w.endpoints {
			start(w.connect(endpoint), endpoint)
		}
	}
}

func fail(format string, values ...any) {
	fmt.Fprintf(os.Stderr, "longlived: "+format+"\n", values...)
	os.Exit(2)
}

func main() {
	caFile := flag.String("cacert", "", "the authority of the members' certificates")
	certFile := flag.String("cert", "", "the clients' certificate")
	keyFile := flag.String("key", "", "its key")
	ttl := flag.Int("ttl", 15, "seconds that sessions live without a renewal")
	each := flag.Bool("each", false, "have also clients that know one member alone; all must be there in the end")
	flag.Parse()
	if flag.NArg() != 1 {
		fail("name the members: HOST:PORT[,HOST:PORT...]")
	}
	w := &world{report: newReport(), endpoints: strings.Split(flag.Arg(0), ","), ttl: *ttl, each: *each}
	if *caFile != "" {
		w.tls = configuration(*caFile, *certFile, *keyFile)
	}

	running, stop := context.WithCancel(context.Background())
	var busy sync.WaitGroup
	begin := func(work func()) {
		busy.Add(1)
		go func() { defer busy.Done(); work() }()
	}
	for number := range writers {
		begin(func() { w.write(running, number) })
	}
	for number := range lockers {
		begin(func() { w.lock(running, number) })
	}
	for number := range candidates {
		begin(func() { w.stand(running, number) })
	}
	observers := w.observe(running)
	watchers := w.watchAll()
	w.report.say(line{Client: "all", Saw: "started"})

	// The harness closes this when it ends, however it does.
	_, _ = io.Copy(io.Discard, os.Stdin)
	stop()
	busy.Wait()
	observers.Wait()
	w.settle(watchers)
	w.report.summary()
}

// configuration reads the files of a client that proves who it is.
func configuration(caFile, certFile, keyFile string) *tls.Config {
	authority, err := os.ReadFile(caFile)
	if err != nil {
		fail("read the authority: %v", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(authority) {
		fail("%s holds no certificate", caFile)
	}
	own, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		fail("read the clients' certificate: %v", err)
	}
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}, MinVersion: tls.VersionTLS12}
}
