package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/bench/rig"
)

// Request versions that both brokers and current clients support.
const (
	commitVersion            = 9
	heartbeatVersion         = 4
	joinVersion              = 3 // joins in one request, without the MEMBER_ID_REQUIRED round trip
	syncVersion              = 5
	consumerHeartbeatVersion = 1
)

// commitFrames returns one single-partition OffsetCommit request per group. The callback by
// supplies each group's member ID and generation.
func (b *bench) commitFrames(by func(i int) (member string, generation int32)) ([]frame, kmsg.Response) {
	req := kmsg.NewPtrOffsetCommitRequest()
	rt := kmsg.NewOffsetCommitRequestTopic()
	rp := kmsg.NewOffsetCommitRequestTopicPartition()
	rt.Topic = topic
	rp.Offset = 12345
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	frames := make([]frame, b.groups)
	for i := range frames {
		req.Group = b.group(i)
		req.MemberID, req.Generation = by(i)
		frames[i] = encode(req, commitVersion)
	}
	return frames, responseFor(req)
}

// noMember returns the member ID and generation of a commit to a group without members.
func noMember(int) (string, int32) { return "", -1 }

// responseFor returns an empty response of the type and version that match req.
func responseFor(req kmsg.Request) kmsg.Response {
	like := req.ResponseKind()
	like.SetVersion(req.GetVersion())
	return like
}

func commitCode(resp kmsg.Response) int16 {
	return resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
}

// commit measures offset commits to groups without members.
func (b *bench) commit(ctx context.Context) error {
	b.head(fmt.Sprintf(
		"OffsetCommit: %d groups without members, one partition each, %d connections with %d requests in flight",
		b.groups, b.conns, b.window))
	frames, like := b.commitFrames(noMember)
	return b.each(ctx, func(side string, r *rig.Broker, c *clients) error {
		from := takeSample(r)
		err := c.round(ctx, frames, like, func(_ int, resp kmsg.Response) error {
			return kerr.ErrorForCode(commitCode(resp))
		})
		if err != nil {
			return err
		}
		b.row(side, "first commits", len(frames), from, takeSample(r))
		b.printGrowth(side, "group", from, takeSample(r))
		return b.measureRounds(ctx, side, "commits", r, c, frames, like, commitCode)
	})
}

// printGrowth prints the growth of resident memory per group. For Apache Kafka, this only shows how
// much more of the heap has been touched.
func (b *bench) printGrowth(side, what string, from, to sample) {
	fmt.Fprintf(b.out, "%s\tresident memory grew by %d bytes per %s\n",
		side, (to.memory-from.memory)/int64(b.groups), what)
	b.out.Flush()
}

// classic measures single-member groups that use the classic protocol.
func (b *bench) classic(ctx context.Context) error {
	b.head(fmt.Sprintf("Heartbeat: %d classic groups of one member", b.groups))
	return b.each(ctx, func(side string, r *rig.Broker, c *clients) error {
		from := takeSample(r)
		ids, err := b.joinClassic(ctx, c)
		if err != nil {
			return err
		}
		b.row(side, "join and sync", b.groups, from, takeSample(r))
		b.printGrowth(side, "group and member", from, takeSample(r))
		heartbeat := kmsg.NewPtrHeartbeatRequest()
		frames := make([]frame, b.groups)
		for i, id := range ids {
			heartbeat.Group = b.group(i)
			heartbeat.MemberID = id
			heartbeat.Generation = 1
			frames[i] = encode(heartbeat, heartbeatVersion)
		}
		if err := b.measureRounds(
			ctx, side, "heartbeats", r, c, frames, responseFor(heartbeat), func(resp kmsg.Response) int16 {
				return resp.(*kmsg.HeartbeatResponse).ErrorCode
			},
		); err != nil {
			return err
		}
		commits, like := b.commitFrames(func(i int) (string, int32) { return ids[i], 1 })
		return b.measureRounds(ctx, side, "members' commits", r, c, commits, like, commitCode)
	})
}

// joinClassic adds one member to each group and returns the member IDs.
func (b *bench) joinClassic(ctx context.Context, c *clients) ([]string, error) {
	sub := kmsg.NewConsumerMemberMetadata()
	sub.Topics = []string{topic}
	join := kmsg.NewPtrJoinGroupRequest()
	p := kmsg.NewJoinGroupRequestProtocol()
	p.Name = "range"
	p.Metadata = sub.AppendTo(nil)
	join.ProtocolType = "consumer"
	join.Protocols = append(join.Protocols, p)
	join.SessionTimeoutMillis = 1_800_000
	join.RebalanceTimeoutMillis = 60_000
	frames := make([]frame, b.groups)
	ids := make([]string, b.groups)
	for i := range frames {
		join.Group = b.group(i)
		frames[i] = encode(join, joinVersion)
	}
	err := c.round(ctx, frames, responseFor(join), func(i int, resp kmsg.Response) error {
		j := resp.(*kmsg.JoinGroupResponse)
		ids[i] = j.MemberID
		return kerr.ErrorForCode(j.ErrorCode)
	})
	if err != nil {
		return nil, err
	}
	have := kmsg.NewConsumerMemberAssignment()
	have.Topics = []kmsg.ConsumerMemberAssignmentTopic{{Topic: topic, Partitions: []int32{0}}}
	sync := kmsg.NewPtrSyncGroupRequest()
	a := kmsg.NewSyncGroupRequestGroupAssignment()
	a.MemberAssignment = have.AppendTo(nil)
	name := "range"
	kindOf := "consumer"
	sync.Protocol = &name
	sync.ProtocolType = &kindOf
	for i, id := range ids {
		a.MemberID = id
		sync.Group = b.group(i)
		sync.MemberID = id
		sync.Generation = 1
		sync.GroupAssignment = append(sync.GroupAssignment[:0], a)
		frames[i] = encode(sync, syncVersion)
	}
	return ids, c.round(ctx, frames, responseFor(sync), func(_ int, resp kmsg.Response) error {
		return kerr.ErrorForCode(resp.(*kmsg.SyncGroupResponse).ErrorCode)
	})
}

// consumer measures single-member groups that use the consumer protocol (KIP-848).
func (b *bench) consumer(ctx context.Context) error {
	b.head(fmt.Sprintf("ConsumerGroupHeartbeat: %d consumer groups of one member", b.groups))
	return b.each(ctx, func(side string, r *rig.Broker, c *clients) error {
		from := takeSample(r)
		join := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		join.RebalanceTimeoutMillis = 60_000
		join.SubscribedTopicNames = []string{topic}
		join.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		frames := make([]frame, b.groups)
		epochs := make([]int32, b.groups)
		for i := range frames {
			// the same length as a UUID
			join.Group = b.group(i)
			join.MemberID = fmt.Sprintf("member-%029d", i)
			frames[i] = encode(join, consumerHeartbeatVersion)
		}
		err := c.round(ctx, frames, responseFor(join), func(i int, resp kmsg.Response) error {
			a := resp.(*kmsg.ConsumerGroupHeartbeatResponse)
			epochs[i] = a.MemberEpoch
			return kerr.ErrorForCode(a.ErrorCode)
		})
		if err != nil {
			return err
		}
		b.row(side, "joins", b.groups, from, takeSample(r))
		b.printGrowth(side, "group and member", from, takeSample(r))
		alive := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		// Kafka computes the target assignment asynchronously, so the member epoch changes a
		// heartbeat or two later. Wait until the epochs are stable.
		for still := 0; still < 3; still++ {
			for i := range frames {
				alive.Group = b.group(i)
				alive.MemberID = fmt.Sprintf("member-%029d", i)
				alive.MemberEpoch = epochs[i]
				frames[i] = encode(alive, consumerHeartbeatVersion)
			}
			var moved atomic.Bool
			err := c.round(ctx, frames, responseFor(alive), func(i int, resp kmsg.Response) error {
				a := resp.(*kmsg.ConsumerGroupHeartbeatResponse)
				if a.MemberEpoch != epochs[i] {
					epochs[i] = a.MemberEpoch
					moved.Store(true)
				}
				return kerr.ErrorForCode(a.ErrorCode)
			})
			if err != nil {
				return err
			}
			if moved.Load() {
				still = -1
			}
		}
		return b.measureRounds(ctx, side, "heartbeats", r, c, frames, responseFor(alive),
			func(resp kmsg.Response) int16 {
				return resp.(*kmsg.ConsumerGroupHeartbeatResponse).ErrorCode
			})
	})
}

// load measures how long a coordinator takes to load a partition with many commits, by subtracting
// the startup time with an empty partition.
func (b *bench) load(ctx context.Context) error {
	b.head(fmt.Sprintf("loading: one partition of __consumer_offsets with %d commits of %d groups",
		b.commits, b.groups))
	none, err := b.fill(ctx, 1, nil)
	if err != nil {
		return err
	}
	frames, like := b.commitFrames(noMember)
	full, err := b.fill(ctx, 1, func(c *clients) error {
		for done := 0; done < b.commits; done += len(frames) {
			err := c.round(ctx, frames[:min(len(frames), b.commits-done)], like, func(_ int, resp kmsg.Response) error {
				return kerr.ErrorForCode(commitCode(resp))
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for range b.pairs {
		for _, side := range b.sides {
			var ends [2]sample
			var began [2]time.Time
			for i, from := range []string{none, full} {
				if ends[i], began[i], err = b.startAndLoad(ctx, side, from); err != nil {
					return fmt.Errorf("%s: %w", side, err)
				}
			}
			b.row(side, "start and load", b.commits, sample{at: began[1], own: ends[1].own}, ends[1])
			b.row(side, "load only", b.commits,
				sample{at: began[1].Add(ends[0].at.Sub(began[0])), broker: ends[0].broker, own: ends[1].own}, ends[1])
		}
	}
	return errors.Join(os.RemoveAll(none), os.RemoveAll(full))
}

// startAndLoad starts a broker on a copy of a log directory, and samples it once its coordinator
// responds.
func (b *bench) startAndLoad(ctx context.Context, side, from string) (sample, time.Time, error) {
	r, clean, err := b.start(ctx, side, from)
	if err != nil {
		return sample{}, time.Time{}, err
	}
	defer clean()
	c, err := b.dial(r.Addr)
	if err == nil {
		defer c.close()
		err = c.awaitCoordinator(ctx, r, b.group(0))
	}
	end := takeSample(r)
	return end, r.Started, errors.Join(err, r.Stop(true))
}
