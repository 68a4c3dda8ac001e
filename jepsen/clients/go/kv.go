package main

// Keys: put, range, stream, transaction, delete, compaction.

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func put(ctx context.Context, c *clientv3.Client) error {
	if _, err := c.Delete(ctx, prefix, clientv3.WithPrefix()); err != nil {
		return err
	}
	if _, err := c.Put(ctx, prefix+"a", "1"); err != nil {
		return err
	}
	answer, err := c.Put(ctx, prefix+"a", "2", clientv3.WithPrevKV())
	if err != nil {
		return err
	}
	return expect(answer.PrevKv != nil && string(answer.PrevKv.Value) == "1", "what was there", answer)
}

func ranges(ctx context.Context, c *clientv3.Client) error {
	for _, key := range []string{"b", "c"} {
		if _, err := c.Put(ctx, prefix+key, key); err != nil {
			return err
		}
	}
	answer, err := c.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithLimit(2),
		clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend))
	if err != nil {
		return err
	}
	found := len(answer.Kvs) == 2 && answer.Count == 3 && answer.More
	if !found || string(answer.Kvs[0].Key) != prefix+"c" {
		return expect(false, "two of three keys, last first", answer)
	}
	first, err := c.Get(ctx, prefix+"a")
	if err != nil {
		return err
	}
	before, err := c.Get(ctx, prefix+"a", clientv3.WithRev(first.Kvs[0].CreateRevision))
	if err != nil {
		return err
	}
	return expect(string(before.Kvs[0].Value) == "1", "the first value at its revision", before)
}

func txn(ctx context.Context, c *clientv3.Client) error {
	swap := func(from, to string) (*clientv3.TxnResponse, error) {
		return c.Txn(ctx).If(clientv3.Compare(clientv3.Value(prefix+"a"), "=", from)).
			Then(clientv3.OpPut(prefix+"a", to)).Else(clientv3.OpGet(prefix + "a")).Commit()
	}
	done, err := swap("2", "3")
	if err != nil {
		return err
	}
	if !done.Succeeded {
		return expect(false, "a swap that holds", done)
	}
	refused, err := swap("2", "4")
	if err != nil {
		return err
	}
	kvs := refused.Responses[0].GetResponseRange().GetKvs()
	return expect(!refused.Succeeded && string(kvs[0].Value) == "3", "a swap that does not hold", refused)
}

// The same range in one answer and in pieces.
func stream(ctx context.Context, c *clientv3.Client) error {
	pieces, err := c.GetStream(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	streamed, err := clientv3.GetStreamToGetResponse(pieces)
	if err != nil {
		return err
	}
	whole, err := c.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	return expect(fmt.Sprint(streamed.Kvs) == fmt.Sprint(whole.Kvs), "the same keys", streamed)
}

func del(ctx context.Context, c *clientv3.Client) error {
	answer, err := c.Delete(ctx, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV())
	if err != nil {
		return err
	}
	return expect(answer.Deleted == 3 && len(answer.PrevKvs) == 3, "three keys deleted", answer)
}

func compaction(ctx context.Context, c *clientv3.Client) error {
	answer, err := c.Put(ctx, prefix+"a", "last")
	if err != nil {
		return err
	}
	if _, err := c.Compact(ctx, answer.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
		return err
	}
	_, err = c.Get(ctx, prefix+"a", clientv3.WithRev(answer.Header.Revision-1))
	compacted := err != nil && err.Error() == "etcdserver: mvcc: required revision has been compacted"
	return expect(compacted, "a read below the compaction", err)
}
