// Restarts and kills the members of a cluster while stock clients work, and prints what the clients noticed.
//
// One client knows all members, and one for each member knows only that one. A session holds a lock all the time.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// The time that the clients work before and after each restart.
const calm = time.Second

func main() {
	binary := flag.String("binary", "", "the server")
	next := flag.String("next", "", "the server of another release, with which members are started again")
	rounds := flag.Int("rounds", 3, "how often each event happens")
	flag.Parse()
	if *binary == "" || *rounds < 1 || flag.NArg() > 0 {
		fmt.Fprintln(os.Stderr, "usage: jepsen/clients/restarts/run --binary PATH [--next PATH] [--rounds N]")
		os.Exit(2)
	}
	cluster, err := start(*binary)
	if err == nil {
		if *next != "" {
			cluster.binary = *next
		}
		err = test(cluster, *rounds)
		cluster.kill()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		if cluster != nil {
			fmt.Fprintln(os.Stderr, "the logs are in", cluster.dir)
		}
		os.Exit(1)
	}
	os.RemoveAll(cluster.dir)
}

func test(cluster *cluster, rounds int) error {
	workers, err := workers(cluster)
	if err != nil {
		return err
	}
	everywhere := workers[0].client
	lock, err := hold(everywhere)
	if err != nil {
		return err
	}
	fmt.Println("| event | client | requests | failed | slowest |\n|---|---|---|---|---|")
	failed, wrong := 0, 0
	for _, event := range []struct {
		name   string
		signal syscall.Signal
		all    bool
	}{
		{"each member is restarted (SIGTERM)", syscall.SIGTERM, true},
		{"the leader is killed (SIGKILL)", syscall.SIGKILL, false},
	} {
		var noticed [3]tally
		for range rounds {
			victims := []int{0, 1, 2}
			if !event.all {
				leader, err := cluster.leader(everywhere)
				if err != nil {
					return err
				}
				victims = []int{leader}
			}
			for _, victim := range victims {
				time.Sleep(calm)
				reset(workers)
				if err := cluster.restart(victim, event.signal); err != nil {
					return err
				}
				time.Sleep(calm)
				for _, worker := range workers {
					noticed[worker.relation(victim)].add(worker.take())
				}
			}
		}
		for relation, seen := range noticed {
			wrong += seen.wrong
			fmt.Printf("| %s | %s | %s |\n", event.name, relations[relation], seen)
			for _, what := range seen.errors {
				fmt.Fprintln(os.Stderr, "  ", what)
			}
		}
		failed += noticed[elsewhere].failed
		if event.signal == syscall.SIGTERM {
			failed += noticed[anywhere].failed
		}
	}
	if err := lock(); err != nil {
		return err
	}
	if wrong > 0 {
		return fmt.Errorf("%d reads did not find the last put", wrong)
	}
	if failed > 0 {
		return fmt.Errorf("%d requests failed although another member could have answered them", failed)
	}
	return nil
}

// Takes a lock, and lets another session wait for it. The result tells whether the first one had it all the time.
func hold(client *clientv3.Client) (func() error, error) {
	sessions := make([]*concurrency.Session, 2)
	for at := range sessions {
		session, err := concurrency.NewSession(client, concurrency.WithTTL(5))
		if err != nil {
			return nil, err
		}
		sessions[at] = session
	}
	if err := concurrency.NewMutex(sessions[0], "lock").Lock(context.Background()); err != nil {
		return nil, err
	}
	taken := make(chan error, 1)
	go func() { taken <- concurrency.NewMutex(sessions[1], "lock").Lock(context.Background()) }()
	return func() error {
		select {
		case <-sessions[0].Done():
			return errors.New("the session that holds the lock has ended")
		case err := <-taken:
			return fmt.Errorf("the lock changed hands, or the wait for it ended: %w", err)
		default:
			return nil
		}
	}, nil
}
