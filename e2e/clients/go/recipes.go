package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"

	"quorate.io/e2e/clients/steps"
)

// recipes has two clients work together as etcd's recipes say, each step with one half at either of them.
func recipes(ctx context.Context, writer, reader *clientv3.Client) {
	here := steps.Get(concurrency.NewSession(writer, concurrency.WithTTL(30)))
	defer here.Close()
	there := steps.Get(concurrency.NewSession(reader, concurrency.WithTTL(30)))
	defer there.Close()

	queue, taker := recipe.NewQueue(writer, "/queue"), recipe.NewQueue(reader, "/queue")
	steps.Check("queue", queue.Enqueue("1") == nil && queue.Enqueue("2") == nil, nil)
	taken := []string{steps.Get(taker.Dequeue()), steps.Get(taker.Dequeue())}
	steps.Check("a queue gives in order", strings.Join(taken, "") == "12", taken)
	late := later(func() error { value, err := taker.Dequeue(); return equal(value, "3", err) })
	steps.Check("queue again", queue.Enqueue("3") == nil, nil)
	err := <-late
	steps.Check("a client that waits at an empty queue is served", err == nil, err)

	urgent := recipe.NewPriorityQueue(writer, "/urgent")
	steps.Check("queue by priority", urgent.Enqueue("last", 9) == nil && urgent.Enqueue("first", 1) == nil, nil)
	first := steps.Get(recipe.NewPriorityQueue(reader, "/urgent").Dequeue())
	steps.Check("the most urgent goes first", first == "first", first)

	barrier := recipe.NewBarrier(writer, "/barrier")
	steps.Check("a barrier is held", barrier.Hold() == nil, nil)
	waiting := later(recipe.NewBarrier(reader, "/barrier").Wait)
	steps.Check("and released", barrier.Release() == nil, nil)
	err = <-waiting
	steps.Check("the waiting client continues", err == nil, err)

	one, two := recipe.NewDoubleBarrier(here, "/both", 2), recipe.NewDoubleBarrier(there, "/both", 2)
	entered := later(one.Enter)
	err = two.Enter()
	steps.Check("two enter together", err == nil && <-entered == nil, err)
	left := later(one.Leave)
	err = two.Leave()
	steps.Check("and leave together", err == nil && <-left == nil, err)

	reading, alsoReading := recipe.NewRWMutex(here, "/shared"), recipe.NewRWMutex(there, "/shared")
	steps.Check("two hold a lock for reading", reading.RLock() == nil && alsoReading.RLock() == nil, nil)
	steps.Check("one gives it back", reading.RUnlock() == nil, nil)
	writing := later(reading.Lock)
	steps.Check("the other one too", alsoReading.RUnlock() == nil, nil)
	err = <-writing
	steps.Check("then it is had for writing", err == nil && reading.Unlock() == nil, err)

	counted(ctx, writer, reader)
	elected(ctx, here, there)
}

// counted has transactions of both clients meet at one key.
func counted(ctx context.Context, clients ...*clientv3.Client) {
	const rounds = 20
	var group sync.WaitGroup
	errors := make(chan error, len(clients)*rounds)
	for _, client := range clients {
		group.Go(func() {
			for range rounds {
				_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
					count, _ := strconv.Atoi(stm.Get("/count"))
					stm.Put("/count", strconv.Itoa(count+1))
					return nil
				}, concurrency.WithAbortContext(ctx))
				errors <- err
			}
		})
	}
	group.Wait()
	close(errors)
	for err := range errors {
		steps.Expect("software transactions", err == nil, err)
	}
	got := steps.Get(clients[0].Get(ctx, "/count"))
	steps.Check("no software transaction is lost", string(got.Kvs[0].Value) == strconv.Itoa(len(clients)*rounds), got)
}

func elected(ctx context.Context, here, there *concurrency.Session) {
	old, next := concurrency.NewElection(here, "/elected"), concurrency.NewElection(there, "/elected")
	steps.Check("a campaign is won", old.Campaign(ctx, "old") == nil, nil)
	campaign := later(func() error { return next.Campaign(ctx, "next") })
	leaders := next.Observe(ctx)
	seen := <-leaders
	steps.Check("the leader is seen", string(seen.Kvs[0].Value) == "old", seen)
	steps.Check("it resigns", old.Resign(ctx) == nil, nil)
	err := <-campaign
	steps.Check("the next one leads", err == nil, err)
	for string(seen.Kvs[0].Value) != "next" {
		seen = <-leaders
	}
	steps.Check("which is seen too", true, nil)
}

// later runs a call that waits for another client.
func later(wait func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- wait() }()
	return done
}

func equal(seen, wanted string, err error) error {
	if err == nil && seen != wanted {
		return fmt.Errorf("%q in the place of %q", seen, wanted)
	}
	return err
}
