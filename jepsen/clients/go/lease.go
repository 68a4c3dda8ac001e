package main

// Leases: grant, keepalive, what is left of one, all of them, revoke.

import (
	"context"
	"fmt"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func lease(ctx context.Context, c *clientv3.Client) error {
	granted, err := c.Grant(ctx, 2)
	if err != nil {
		return err
	}
	if _, err := c.Put(ctx, prefix+"leased", "x", clientv3.WithLease(granted.ID)); err != nil {
		return err
	}
	alive, stop := context.WithCancel(ctx)
	defer stop()
	renewals, err := c.KeepAlive(alive, granted.ID)
	if err != nil {
		return err
	}
	for range 3 {
		if renewal := <-renewals; renewal == nil {
			return fmt.Errorf("the lease was not kept alive")
		}
	}
	left, err := c.TimeToLive(ctx, granted.ID, clientv3.WithAttachedKeys())
	if err != nil {
		return err
	}
	if left.TTL <= 0 || len(left.Keys) != 1 {
		return expect(false, "a lease alive with its key", left)
	}
	all, err := c.Leases(ctx)
	if err != nil {
		return err
	}
	if !slices.Contains(all.Leases, clientv3.LeaseStatus{ID: granted.ID}) {
		return expect(false, "the lease among all", all)
	}
	if _, err := c.Revoke(ctx, granted.ID); err != nil {
		return err
	}
	gone, err := c.Get(ctx, prefix+"leased")
	if err != nil {
		return err
	}
	return expect(gone.Count == 0, "the key gone with its lease", gone)
}
