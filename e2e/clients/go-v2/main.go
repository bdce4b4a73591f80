// Go's client of the v2 API works while the leader is killed. Prints "ok STEP" for each step; the last argument lists the endpoints.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/client/v2"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func step(name string, holds bool) {
	if !holds {
		log.Panic(name)
	}
	fmt.Println("ok", name)
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	endpoints := strings.Split("http://"+strings.ReplaceAll(os.Args[len(os.Args)-1], ",", ",http://"), ",")
	cluster := must(client.New(client.Config{Endpoints: endpoints}))
	keys := client.NewKeysAPI(cluster)
	step("members", cluster.Sync(ctx) == nil && len(must(client.NewMembersAPI(cluster).List(ctx))) == 3)

	first := must(keys.Create(ctx, "/app/key", "1"))
	_, err := keys.Set(ctx, "/app/key", "2", &client.SetOptions{PrevValue: "other"})
	step("compare-and-swap", err.(client.Error).Code == client.ErrorCodeTestFailed)

	events := make(chan string)
	go func() {
		watcher := keys.Watcher("/app", &client.WatcherOptions{AfterIndex: first.Index, Recursive: true})
		for ctx.Err() == nil {
			if event, err := watcher.Next(ctx); err == nil {
				events <- event.Action + " " + event.Node.Value
			}
		}
		close(events)
	}()
	must(keys.CreateInOrder(ctx, "/app/queue", "job", nil))
	step("watch", <-events == "create job")

	fmt.Println("lose the first member")
	must(bufio.NewReader(os.Stdin).ReadString('\n'))
	for ctx.Err() == nil {
		_, err := keys.Set(ctx, "/app/key", "2", &client.SetOptions{PrevIndex: first.Index, TTL: time.Second})
		// An attempt with an unknown outcome may have succeeded.
		if failed, ok := err.(client.Error); err == nil || (ok && failed.Code < client.ErrorCodeRaftInternal) {
			break
		}
	}
	step("after the failover", <-events == "compareAndSwap 2" && <-events == "expire ")
}
