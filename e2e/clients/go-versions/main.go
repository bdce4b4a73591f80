// The Go client of the client matrix. scripts/clients.sh builds this file once in each module below this directory.
//
// Usage: client ENDPOINT KEY [CERTIFICATE-DIRECTORY]
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const timeout = 20 * time.Second

func must(step string, err error) {
	if err != nil {
		log.Fatalf("%s: %v", step, err)
	}
}

func tlsConfig(dir string) *tls.Config {
	pair, err := tls.LoadX509KeyPair(dir+"/client.crt", dir+"/client.key")
	must("load the client certificate", err)
	ca, err := os.ReadFile(dir + "/ca.crt")
	must("load the CA", err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots}
}

func main() {
	log.SetFlags(0)
	config, key := clientv3.Config{Endpoints: os.Args[1:2]}, os.Args[2]
	if len(os.Args) > 3 {
		config.TLS = tlsConfig(os.Args[3])
	}
	client, err := clientv3.New(config)
	must("connect", err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	watch := client.Watch(ctx, key, clientv3.WithCreatedNotify())
	if response := <-watch; !response.Created {
		log.Fatalf("watch: not created: %v, %v", response.Err(), ctx.Err())
	}
	for _, value := range []string{"first", strings.Repeat("0123456789", 100000), "last"} {
		_, err := client.Put(ctx, key, value)
		must("put", err)
		got, err := client.Get(ctx, key)
		must("get", err)
		if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != value {
			log.Fatal("get: wrong value")
		}
		response := <-watch
		must("watch", response.Err())
		if len(response.Events) != 1 || string(response.Events[0].Kv.Value) != value {
			log.Fatal("watch: wrong or missing event")
		}
	}
}
