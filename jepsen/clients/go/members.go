package main

// Members: a learner is added, promoted and removed.
//
// With SPARE_MEMBER, the peer URL of a process that joins as soon as it is added, the promotion takes place.
// Without it nobody comes, and the promotion must be refused.

import (
	"context"
	"errors"
	"os"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func members(ctx context.Context, c *clientv3.Client) (err error) {
	spare := os.Getenv("SPARE_MEMBER")
	url := spare
	if spare == "" {
		url = "http://127.0.0.1:1"
	}
	added, err := c.MemberAddAsLearner(ctx, []string{url})
	if err != nil {
		return err
	}
	id := added.Member.ID
	defer func() {
		_, removed := c.MemberRemove(ctx, id)
		if err = errors.Join(err, removed); err == nil {
			err = expectMember(ctx, c, id, "")
		}
	}()
	if err := expectMember(ctx, c, id, "learner"); err != nil {
		return err
	}
	if spare == "" {
		_, err := c.MemberPromote(ctx, id)
		return expect(errors.Is(err, rpctypes.ErrMemberLearnerNotReady), "nobody to promote", err)
	}
	if err := promote(ctx, c, id); err != nil {
		return err
	}
	return expectMember(ctx, c, id, "voter")
}

// Asks until the learner has what the leader has.
func promote(ctx context.Context, c *clientv3.Client, id uint64) error {
	for {
		_, err := c.MemberPromote(ctx, id)
		if !errors.Is(err, rpctypes.ErrMemberLearnerNotReady) {
			return err
		}
		time.Sleep(500 * time.Millisecond)
	}
}

// Compares what the list says of a member: learner, voter, or nothing when it is not there.
func expectMember(ctx context.Context, c *clientv3.Client, id uint64, role string) error {
	list, err := c.MemberList(ctx)
	if err != nil {
		return err
	}
	found := ""
	for _, member := range list.Members {
		if member.ID == id && member.IsLearner {
			found = "learner"
		} else if member.ID == id {
			found = "voter"
		}
	}
	return expect(found == role, "the member as '"+role+"' in the list", list.Members)
}
