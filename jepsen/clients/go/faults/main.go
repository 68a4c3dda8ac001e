// Watches and locks under faults. It prints a line for each observation, and ../../faults/run counts the lines.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var (
	ctx                           = context.Background()
	acknowledged, seen, lockUsers atomic.Int64
)

func note(happened bool, what string) bool {
	if happened {
		fmt.Println(what)
	}
	return happened
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func write(client *clientv3.Client) {
	put, err := client.Put(ctx, "watched", "", clientv3.WithPrevKV())
	if note(err != nil, "put: errors") {
		return
	}
	version := put.PrevKv.GetVersion() + 1
	note(version <= acknowledged.Swap(version), "SERVER: lost writes")
	fmt.Println("put: acknowledged")
}

func watch(client *clientv3.Client) {
	got, err := client.Get(ctx, "watched")
	if err != nil || len(got.Kvs) == 0 {
		return
	}
	seen.Store(got.Kvs[0].Version)
	from := clientv3.WithRev(got.Header.Revision + 1)
	for response := range client.Watch(clientv3.WithRequireLeader(ctx), "watched", from) {
		note(response.Err() != nil, fmt.Sprint("watch: ended with ", response.Err()))
		for _, event := range response.Events {
			step := event.Kv.Version - seen.Swap(event.Kv.Version)
			note(step > 1, "SERVER: gaps")
			note(step == 0, "SERVER: duplicates")
			note(step < 0, "SERVER: disorder")
			fmt.Println("watch: events")
		}
	}
	fmt.Println("watch: closed channels")
}

func lock(client *clientv3.Client) error {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(3))
	if err != nil {
		return err
	}
	defer session.Close()
	mutex := concurrency.NewMutex(session, "lock")
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	if err := hold(client, mutex); err != nil {
		return err
	}
	return mutex.Unlock(ctx)
}

func hold(client *clientv3.Client, mutex *concurrency.Mutex) error {
	note(lockUsers.Add(1) > 1, "lock: overlaps")
	defer lockUsers.Add(-1)
	fmt.Println("lock: held")
	got, err := client.Get(ctx, mutex.Key())
	if err != nil || note(len(got.Kvs) == 0, "lock: gone at the first read") {
		return err
	}
	// Tokens of equal length compare as text.
	token := fmt.Sprintf("%020d", got.Kvs[0].CreateRevision)
	for range 5 {
		time.Sleep(100 * time.Millisecond)
		done, err := client.Txn(ctx).If(mutex.IsOwner()).Then(clientv3.OpPut("fenced", token, clientv3.WithPrevKV())).Commit()
		if err != nil {
			return err
		}
		if !note(!done.Succeeded, "fence: refused") {
			note(string(done.Responses[0].GetResponsePut().PrevKv.GetValue()) > token, "SERVER: fenced writes out of order")
			fmt.Println("fence: accepted")
		}
	}
	return nil
}

func repeat(work func(*clientv3.Client)) {
	client := must(clientv3.New(clientv3.Config{
		Endpoints: strings.Split(os.Getenv("ETCD_ENDPOINTS"), ","),
		// Without pings, a watch waits on a half-open connection.
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 3 * time.Second,
	}))
	for {
		work(client)
		time.Sleep(100 * time.Millisecond)
	}
}

func main() {
	go repeat(write)
	go repeat(watch)
	for range 2 {
		go repeat(func(client *clientv3.Client) { note(lock(client) != nil, "lock: errors") })
	}
	time.Sleep(time.Duration(must(strconv.Atoi(os.Args[1]))) * time.Second)
	// The faults go on, so the watch gets 30 seconds to catch up.
	goal := acknowledged.Load()
	for tries := 0; tries < 300 && seen.Load() < goal; tries++ {
		time.Sleep(100 * time.Millisecond)
	}
	note(seen.Load() < goal, "watch: hangs")
}
