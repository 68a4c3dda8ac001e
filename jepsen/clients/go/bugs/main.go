// Command bugs is a service with a classic bug, for `holdfast test-cluster --faults` to find.
//
// `bugs lock` raises a counter under a lock without fencing. `bugs watch` keeps a cache, and ignores a compaction.
// Both bear all errors of the cluster. The exit code is 3 if the bug has done harm. `-mended` removes the bug.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"holdfast-client-check/dial"
)

var (
	mended  = flag.Bool("mended", false, "remove the bug")
	lasts   = flag.Duration("for", 2*time.Minute, "the length of the run")
	ttl     = flag.Int("ttl", 5, "the TTL of the lock, in seconds")
	timeout = flag.Duration("timeout", 5*time.Second, "the timeout of a call")
	work    = flag.Duration("work", 200*time.Millisecond, "the time between two writes")

	// The highest value of the counter that was acknowledged.
	highest atomic.Int64
)

func main() {
	flag.Parse()
	switch flag.Arg(0) {
	case "lock":
		for range 3 {
			go repeat(connect(), count)
		}
	case "watch":
		go repeat(connect(), addItem)
		go repeat(connect(), follow)
	default:
		log.Fatal("usage: bugs [flags] lock|watch")
	}
	time.Sleep(*lasts)
	if highest.Load() == 0 {
		log.Fatal("nothing was written")
	}
}

func connect() *clientv3.Client {
	client, err := dial.New(clientv3.Config{
		Endpoints:            strings.Split(os.Getenv("ETCD_ENDPOINTS"), ","),
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 5 * time.Second,
		Logger:               zap.NewNop(),
	})
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func repeat(client *clientv3.Client, step func(*clientv3.Client) error) {
	for {
		if step(client) != nil {
			time.Sleep(100 * time.Millisecond)
		}
	}
}

func harm(format string, values ...any) {
	log.Printf(format, values...)
	os.Exit(3)
}

// count takes the lock once, and raises the counter.
func count(client *clientv3.Client) error {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(*ttl))
	if err != nil {
		return err
	}
	defer session.Close()
	lock := concurrency.NewMutex(session, "lock")
	if err := lock.Lock(session.Ctx()); err != nil {
		return err
	}
	limit, cancel := context.WithTimeout(context.Background(), *timeout+*work)
	defer cancel()
	least := highest.Load()
	read, err := client.Get(limit, "counter")
	if err != nil {
		return err
	}
	var value int64
	if len(read.Kvs) > 0 {
		value, _ = strconv.ParseInt(string(read.Kvs[0].Value), 10, 64)
	}
	if value < least {
		harm("the counter has fallen from %d to %d", least, value)
	}
	time.Sleep(*work)
	write := client.Txn(limit)
	if *mended {
		write = write.If(lock.IsOwner())
	}
	written, err := write.Then(clientv3.OpPut("counter", fmt.Sprint(value+1))).Commit()
	if err == nil && written.Succeeded && highest.Swap(value+1) == value+1 {
		harm("two holders have written %d", value+1)
	}
	return err
}

// addItem writes the next key of a gapless sequence.
func addItem(client *clientv3.Client) error {
	limit, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	if _, err := client.Put(limit, item(int(highest.Load())), ""); err != nil {
		return err
	}
	highest.Add(1)
	time.Sleep(*work)
	return nil
}

func item(number int) string {
	return fmt.Sprintf("items/%09d", number)
}

// follow lists the keys, and then watches them.
func follow(client *clientv3.Client) error {
	list, err := client.Get(context.Background(), "items/", clientv3.WithPrefix())
	if err != nil {
		return err
	}
	known, next := len(list.Kvs), list.Header.Revision+1
	for {
		for answer := range client.Watch(context.Background(), "items/", clientv3.WithPrefix(), clientv3.WithRev(next)) {
			if answer.CompactRevision != 0 {
				if *mended {
					return answer.Err()
				}
				next = answer.CompactRevision
			}
			for _, event := range answer.Events {
				if key := string(event.Kv.Key); key > item(known) {
					harm("the cache has %s, but lacks %s", key, item(known))
				} else if key == item(known) {
					known++
				}
				next = event.Kv.ModRevision + 1
			}
		}
	}
}
