// Command dns writes records for the etcd plugin of CoreDNS into the members, and looks them up at that server.
//
// Usage: dns HOST:PORT-OF-THE-SERVER HOST:PORT[,HOST:PORT...]. The server resolves skydns.test from /skydns. The rest is as
// with the command clients.
package main

import (
	"context"
	"net"
	"os"
	"sort"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate.io/e2e/clients/steps"
)

func main() {
	server, endpoints := os.Args[1], strings.Split(os.Args[2], ",")
	ctx, cancel := context.WithTimeout(context.Background(), 3*steps.Wait)
	defer cancel()
	resolver := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server)
	}}
	store := steps.Connect(endpoints...)
	defer store.Close()
	put := func(key, record string) {
		err := context.Canceled
		for err != nil && ctx.Err() == nil { // One that was under way when the leader went may fail.
			_, err = store.Put(ctx, "/skydns/test/skydns/"+key, record)
		}
		steps.Expect(key, err == nil, err)
	}

	put("web/one", `{"host":"192.0.2.1","port":80,"ttl":1}`)
	put("web/two", `{"host":"192.0.2.2","port":81,"ttl":1}`)
	put("note", `{"text":"from the store","ttl":1}`)
	addresses := steps.Must[[]string]("look addresses up")(resolver.LookupHost(ctx, "web.skydns.test."))
	sort.Strings(addresses)
	steps.Check("all of a name are found", strings.Join(addresses, " ") == "192.0.2.1 192.0.2.2", addresses)
	_, services, err := resolver.LookupSRV(ctx, "", "", "one.web.skydns.test.")
	steps.Check("a service has its port", err == nil && len(services) == 1 && services[0].Port == 80, err)
	texts := steps.Must[[]string]("look a text up")(resolver.LookupTXT(ctx, "note.skydns.test."))
	steps.Check("it is that of the store", texts[0] == "from the store", texts)
	_, err = store.Delete(ctx, "/skydns/test/skydns/web/", clientv3.WithPrefix())
	steps.Check("records are deleted", err == nil, err)
	_, err = resolver.LookupHost(ctx, "web.skydns.test.")
	missing, is := err.(*net.DNSError)
	steps.Check("then the name is gone", is && missing.IsNotFound, err)

	steps.LoseTheFirstMember()
	put("web/new", `{"host":"192.0.2.3","ttl":1}`)
	for err = context.Canceled; err != nil && ctx.Err() == nil; {
		addresses, err = resolver.LookupHost(ctx, "web.skydns.test.")
	}
	steps.Check("names are served without it", err == nil && strings.Join(addresses, " ") == "192.0.2.3", err)
}
