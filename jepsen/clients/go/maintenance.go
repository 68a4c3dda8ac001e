package main

// Maintenance: status, hash, snapshot, defragmentation, moving the leader, alarms.

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func status(ctx context.Context, c *clientv3.Client) error {
	answer, err := c.Status(ctx, c.Endpoints()[0])
	if err != nil {
		return err
	}
	whole := strings.HasPrefix(answer.Version, "3.") && answer.Leader != 0 && answer.DbSize > 0
	return expect(whole, "a version, a leader and a size", answer)
}

// Members have the same hash at the same revision.
func hash(ctx context.Context, c *clientv3.Client) error {
	written, err := c.Put(ctx, prefix+"a", "hashed")
	if err != nil {
		return err
	}
	list, err := c.MemberList(ctx)
	if err != nil {
		return err
	}
	hashes := map[uint32]bool{}
	for _, member := range list.Members {
		there, err := connect(member.ClientURLs[0], "", "")
		if err != nil {
			return err
		}
		defer there.Close()
		if _, err := there.Get(ctx, prefix+"a"); err != nil { // what can be read has arrived
			return err
		}
		answer, err := there.HashKV(ctx, member.ClientURLs[0], written.Header.Revision)
		if err != nil {
			return err
		}
		hashes[answer.Hash] = true
	}
	return expect(len(hashes) == 1, "one hash", hashes)
}

// A snapshot ends with the SHA-256 of all that is before.
func snapshot(ctx context.Context, c *clientv3.Client) error {
	answer, err := c.SnapshotWithVersion(ctx)
	if err != nil {
		return err
	}
	defer answer.Snapshot.Close()
	whole, err := io.ReadAll(answer.Snapshot)
	if err != nil {
		return err
	}
	end := len(whole) - sha256.Size
	if end < 0 {
		return expect(false, "more than a checksum", len(whole))
	}
	sum := sha256.Sum256(whole[:end])
	return expect(bytes.Equal(sum[:], whole[end:]), "the checksum at the end", whole[end:])
}

func defragment(ctx context.Context, c *clientv3.Client) error {
	_, err := c.Defragment(ctx, c.Endpoints()[0])
	return err
}

// The leader is asked to hand over to another member.
func moveLeader(ctx context.Context, c *clientv3.Client) error {
	list, err := c.MemberList(ctx)
	if err != nil {
		return err
	}
	before, err := c.Status(ctx, c.Endpoints()[0])
	if err != nil {
		return err
	}
	var leader, next *pb.Member
	for _, member := range list.Members {
		if member.ID == before.Leader {
			leader = member
		} else if !member.IsLearner {
			next = member
		}
	}
	if next == nil {
		return skipped{errors.New("there is one member")}
	}
	leading, err := connect(leader.ClientURLs[0], "", "")
	if err != nil {
		return err
	}
	defer leading.Close()
	if _, err := leading.MoveLeader(ctx, next.ID); err != nil {
		return err
	}
	after, err := leading.Status(ctx, leader.ClientURLs[0])
	if err != nil {
		return err
	}
	return expect(after.Leader == next.ID, "the other member leads", after)
}

// While there is no space, nothing is written. The client disarms alarms; raising one takes the bare call.
func alarms(ctx context.Context, c *clientv3.Client) error {
	raise := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE}
	status, err := c.Status(ctx, c.Endpoints()[0])
	if err != nil {
		return err
	}
	raise.MemberID = status.Header.MemberId
	if _, err := pb.NewMaintenanceClient(c.ActiveConnection()).Alarm(ctx, raise); err != nil {
		return err
	}
	_, refused := c.Put(ctx, prefix+"a", "x")
	disarmed, err := c.AlarmDisarm(ctx, &clientv3.AlarmMember{})
	if err != nil {
		return err
	}
	if !errors.Is(refused, rpctypes.ErrNoSpace) || len(disarmed.Alarms) != 1 {
		return expect(false, "a refused put and one alarm", []any{refused, disarmed})
	}
	_, err = c.Put(ctx, prefix+"a", "x")
	return err
}
