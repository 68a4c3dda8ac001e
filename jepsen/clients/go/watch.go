package main

// Watches: history from a revision on, then what happens live, each with what was there before.

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func watch(ctx context.Context, c *clientv3.Client) error {
	now, err := c.Get(ctx, prefix+"a")
	if err != nil {
		return err
	}
	start := now.Kvs[0].CreateRevision
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	changes := c.Watch(ctx, prefix+"a", clientv3.WithRev(start), clientv3.WithPrevKV())
	if _, err := c.Put(ctx, prefix+"a", "live"); err != nil {
		return err
	}
	var seen, before []string
	for len(seen) < 4 {
		answer, open := <-changes
		if !open || answer.Err() != nil {
			return fmt.Errorf("the watch ended: %v", answer.Err())
		}
		for _, event := range answer.Events {
			seen = append(seen, string(event.Kv.Value))
			if event.PrevKv != nil {
				before = append(before, string(event.PrevKv.Value))
			}
		}
	}
	got := fmt.Sprint(seen, before)
	return expect(got == "[1 2 3 live] [1 2 3]", "history, then live, each with what was there", got)
}
