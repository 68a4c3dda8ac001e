package main

// Locks and elections of the concurrency package: whoever comes second waits, and follows.

import (
	"context"
	"errors"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func lock(ctx context.Context, c *clientv3.Client) error {
	first, second, done, err := sessions(c)
	if err != nil {
		return err
	}
	defer done()
	held := concurrency.NewMutex(first, prefix+"lock")
	if err := held.Lock(ctx); err != nil {
		return err
	}
	wanted := concurrency.NewMutex(second, prefix+"lock")
	if err := wanted.TryLock(ctx); !errors.Is(err, concurrency.ErrLocked) {
		return expect(false, "a lock that another holds", err)
	}
	taken := make(chan error, 1)
	go func() { taken <- wanted.Lock(ctx) }()
	if err := held.Unlock(ctx); err != nil {
		return err
	}
	if err := <-taken; err != nil {
		return err
	}
	return wanted.Unlock(ctx)
}

func election(ctx context.Context, c *clientv3.Client) error {
	first, second, done, err := sessions(c)
	if err != nil {
		return err
	}
	defer done()
	one, two := concurrency.NewElection(first, prefix+"election"), concurrency.NewElection(second, prefix+"election")
	if err := one.Campaign(ctx, "first"); err != nil {
		return err
	}
	leaders := two.Observe(ctx)
	won := make(chan error, 1)
	go func() { won <- two.Campaign(ctx, "second") }()
	if err := expectLeader(leaders, "first"); err != nil {
		return err
	}
	if err := one.Proclaim(ctx, "still first"); err != nil {
		return err
	}
	if err := expectLeader(leaders, "still first"); err != nil {
		return err
	}
	if err := one.Resign(ctx); err != nil {
		return err
	}
	if err := <-won; err != nil {
		return err
	}
	if err := expectLeader(leaders, "second"); err != nil {
		return err
	}
	return two.Resign(ctx)
}

func expectLeader(leaders <-chan *clientv3.GetResponse, name string) error {
	leader, open := <-leaders
	return expect(open && string(leader.Kvs[0].Value) == name, "the leader "+name, leader)
}

// Two sessions, each with a lease that is kept alive until done is called.
func sessions(c *clientv3.Client) (first, second *concurrency.Session, done func(), err error) {
	if first, err = concurrency.NewSession(c, concurrency.WithTTL(10)); err != nil {
		return nil, nil, nil, err
	}
	if second, err = concurrency.NewSession(c, concurrency.WithTTL(10)); err != nil {
		first.Close()
		return nil, nil, nil, err
	}
	return first, second, func() { first.Close(); second.Close() }, nil
}
