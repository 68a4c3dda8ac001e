// A stock client with all endpoints, for one episode of the fault test (jepsen/src/faults/stock_clients.rs).
//
// It prints "ready" when it has watches on all members. Then it puts and reads until its standard input ends. Its last
// line has four numbers: calls, failed calls, watches, and silent watches.
package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast-client-check/dial"
)

const (
	key = "go-client"
	// The time between the beginnings of two calls. A call that hangs does not delay the next one.
	interval = 50 * time.Millisecond
	// The time limit of a call, and the time in which an open watch must deliver an acknowledged put.
	patience         = 2 * time.Second
	watchesPerMember = 4
)

type watch struct {
	// The newest revision that the watch has delivered.
	seen atomic.Int64
	// How often the server has ended the watch. That is no silence, because the application learns of it.
	ends   atomic.Int64
	silent atomic.Bool
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func run(endpoints []string) error {
	client, err := dial.New(clientv3.Config{Endpoints: endpoints})
	if err != nil {
		return err
	}
	// The set-up must not hang.
	alarm := time.AfterFunc(20*time.Second, func() { client.Close() })
	revision, err := reachAll(client, len(endpoints))
	if err != nil {
		return err
	}
	watches := make([]*watch, watchesPerMember*len(endpoints))
	for at := range watches {
		watches[at] = open(client, revision)
	}
	if !alarm.Stop() {
		return fmt.Errorf("the watches on %v were not created in time", endpoints)
	}
	fmt.Println("ready")
	calls, failed := work(client, watches)
	silent := 0
	for _, watch := range watches {
		if watch.silent.Load() {
			silent++
		}
	}
	fmt.Println(calls, failed, len(watches), silent)
	return nil
}

// Reads until each member has answered, so that the client's rotation has all members. Returns a revision.
func reachAll(client *clientv3.Client, members int) (revision int64, _ error) {
	for answered := map[uint64]bool{}; len(answered) < members; time.Sleep(5 * time.Millisecond) {
		got, err := client.Get(client.Ctx(), key)
		if client.Ctx().Err() != nil {
			return 0, fmt.Errorf("only %d of %d members have answered", len(answered), members)
		}
		if err == nil {
			answered[got.Header.MemberId], revision = true, got.Header.Revision
		}
	}
	return revision, nil
}

// Opens a watch on a stream of its own, which goes to the next member. Like an API server of Kubernetes, the watch
// requires a leader, and begins again when the server ends it.
func open(client *clientv3.Client, revision int64) *watch {
	w, watcher := &watch{}, clientv3.NewWatcher(client)
	w.seen.Store(revision)
	begin := func() clientv3.WatchChan {
		return watcher.Watch(clientv3.WithRequireLeader(client.Ctx()), key, clientv3.WithRev(w.seen.Load()+1))
	}
	go func(responses clientv3.WatchChan) {
		for ; ; responses = begin() {
			for response := range responses {
				if response.CompactRevision > 0 {
					w.seen.Store(response.CompactRevision - 1)
				}
				for _, event := range response.Events {
					w.seen.Store(event.Kv.ModRevision)
				}
			}
			w.ends.Add(1)
			time.Sleep(interval)
		}
	}(begin())
	return w
}

// Puts and reads until the standard input ends, and waits for the last verdicts.
func work(client *clientv3.Client, watches []*watch) (calls, failed int64) {
	var stopped atomic.Bool
	go func() {
		io.Copy(io.Discard, os.Stdin)
		stopped.Store(true)
	}()
	var failures atomic.Int64
	var pending sync.WaitGroup
	for ; !stopped.Load(); time.Sleep(interval) {
		calls++
		// In a fixed order, some members could get only reads.
		writes := rand.N(2) == 0
		pending.Go(func() {
			if call(client, writes, watches) != nil {
				failures.Add(1)
			}
		})
	}
	pending.Wait()
	return calls, failures.Load()
}

func call(client *clientv3.Client, writes bool, watches []*watch) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if !writes {
		_, err := client.Get(ctx, key)
		return err
	}
	put, err := client.Put(ctx, key, "")
	if err == nil {
		judge(watches, put.Header.Revision)
	}
	return err
}

// Marks the watches that stay open, and do not deliver an acknowledged revision in time.
func judge(watches []*watch, revision int64) {
	deadline, ends := time.Now().Add(patience), make([]int64, len(watches))
	for at, w := range watches {
		ends[at] = w.ends.Load()
	}
	for at, w := range watches {
		for w.seen.Load() < revision && w.ends.Load() == ends[at] {
			if time.Now().After(deadline) {
				w.silent.Store(true)
				break
			}
			time.Sleep(interval)
		}
	}
}
