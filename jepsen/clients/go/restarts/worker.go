package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The number of a worker's member if it knows all of them.
const all = -1

// How a client is related to the member that ends.
const (
	elsewhere = iota
	anywhere
	only
)

var relations = [3]string{"knows only another member", "knows all members", "knows only that member"}

func (w *worker) relation(ended int) int {
	switch w.member {
	case all:
		return anywhere
	case ended:
		return only
	default:
		return elsewhere
	}
}

var errWrong = errors.New("wrong value")

// What a client noticed.
type tally struct {
	requests, failed, wrong int
	slowest                 time.Duration
	errors                  []string
}

func (t *tally) add(other tally) {
	t.requests += other.requests
	t.failed += other.failed
	t.wrong += other.wrong
	t.slowest = max(t.slowest, other.slowest)
	for _, what := range other.errors {
		if !slices.Contains(t.errors, what) && len(t.errors) < 10 {
			t.errors = append(t.errors, what)
		}
	}
}

func (t tally) String() string {
	return fmt.Sprintf("%d | %d | %d ms", t.requests, t.failed, t.slowest.Milliseconds())
}

// A client that makes one request after the other.
type worker struct {
	client *clientv3.Client
	member int
	lock   sync.Mutex
	// Signals the end of a request. There were this many.
	ended *sync.Cond
	done  int
	seen  tally
}

func workers(cluster *cluster) ([]*worker, error) {
	var made []*worker
	for member := all; member < len(cluster.clients); member++ {
		endpoints := cluster.clients
		if member != all {
			endpoints = endpoints[member : member+1]
		}
		client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, DialTimeout: 5 * time.Second})
		if err != nil {
			return nil, err
		}
		worker := &worker{client: client, member: member}
		worker.ended = sync.NewCond(&worker.lock)
		made = append(made, worker)
		go worker.work()
	}
	return made, nil
}

func (w *worker) work() {
	key := fmt.Sprintf("client/%d", w.member)
	// Empty if the last put may have failed.
	last := ""
	for number := 0; ; number++ {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		begun := time.Now()
		var err error
		if number%2 == 0 {
			last = ""
			if _, err = w.client.Put(ctx, key, fmt.Sprint(number)); err == nil {
				last = fmt.Sprint(number)
			}
		} else {
			err = w.check(ctx, key, last)
		}
		cancel()
		w.note(time.Since(begun), err)
		time.Sleep(time.Millisecond)
	}
}

func (w *worker) check(ctx context.Context, key, put string) error {
	found, err := w.client.Get(ctx, key)
	if err == nil && put != "" && (len(found.Kvs) != 1 || string(found.Kvs[0].Value) != put) {
		return fmt.Errorf("%w: %s should be %s, and is %v", errWrong, key, put, found.Kvs)
	}
	return err
}

func (w *worker) note(took time.Duration, err error) {
	w.lock.Lock()
	defer w.lock.Unlock()
	one := tally{requests: 1, slowest: took}
	if err != nil {
		one.failed, one.errors = 1, []string{err.Error()}
		if errors.Is(err, errWrong) {
			one.wrong = 1
		}
	}
	w.seen.add(one)
	w.done++
	w.ended.Signal()
}

// What the worker has noticed since the last call, including the request that is under way.
func (w *worker) take() tally {
	w.lock.Lock()
	before := w.done
	for w.done == before {
		w.ended.Wait()
	}
	defer w.lock.Unlock()
	seen := w.seen
	w.seen = tally{}
	return seen
}

func reset(workers []*worker) {
	for _, worker := range workers {
		worker.take()
	}
}
