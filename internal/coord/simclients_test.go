package coord_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/coord/txn"
	"ottla.dev/ottla/internal/kafka/model"
)

var errSilent = errors.New("no answer in time")

// call sends a request as a client would, with a timeout.
func (s *sim) call(p *simPart, req kmsg.Request, version int16) (kmsg.Response, error) {
	switch req.(type) {
	case *txn.Init, *txn.End:
	default:
		req.SetVersion(version)
	}
	type outcome struct {
		resp kmsg.Response
		err  error
	}
	got := make(chan outcome, 1)
	answered := s.once(fmt.Sprintf("%T", req))
	done := func(resp kmsg.Response, err error) {
		answered()
		select {
		case got <- outcome{resp, err}:
		default:
		}
	}
	client := coord.Client{ID: "c", Host: "/h"}
	shard, _ := p.now()
	if _, ok := req.(*kmsg.TxnOffsetCommitRequest); ok {
		shard.DoTxn(req, client, 0, done)
	} else {
		shard.Do(req, client, done)
	}
	select {
	case o := <-got:
		return o.resp, o.err
	case <-time.After(15 * time.Second):
		return nil, errSilent
	}
}

// user is a simulated client that runs until it is cancelled.
type user interface {
	run(ctx context.Context, r *rand.Rand)
	served() int
}

// tally counts a client's successful operations.
type tally struct {
	name string
	n    atomic.Int64
}

func (t *tally) served() int { return int(t.n.Load()) }

// committer commits increasing offsets for a group without members.
type committer struct {
	tally
	s            *sim
	acked, tried int64
}

func (c *committer) run(ctx context.Context, r *rand.Rand) {
	for ctx.Err() == nil {
		c.tried++
		req := kmsg.NewPtrOffsetCommitRequest()
		req.Group = c.name
		req.Generation = -1
		req.Topics = offsetOf(c.tried)
		resp, err := c.s.call(c.s.groups, req, 9)
		if err == nil && resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode == 0 {
			c.acked = c.tried
			c.n.Add(1)
		}
		time.Sleep(time.Duration(r.IntN(200)) * time.Millisecond)
	}
}

func offsetOf(at int64) []kmsg.OffsetCommitRequestTopic {
	t := kmsg.NewOffsetCommitRequestTopic()
	p := kmsg.NewOffsetCommitRequestTopicPartition()
	t.Topic = "t"
	p.Offset = at
	t.Partitions = append(t.Partitions, p)
	return []kmsg.OffsetCommitRequestTopic{t}
}

// check compares the acknowledged commits with the coordinator's final state.
func (c *committer) check() {
	if got := c.s.fetched(c.name); got < c.acked || got > c.tried {
		c.s.fail(fmt.Sprintf("%s: offset %d was acknowledged, %d asked for, %d is there",
			c.name, c.acked, c.tried, got))
	}
}

func (s *sim) fetched(group string) int64 {
	req := kmsg.NewPtrOffsetFetchRequest()
	g := kmsg.NewOffsetFetchRequestGroup()
	t := kmsg.NewOffsetFetchRequestGroupTopic()
	t.Topic = "t"
	t.Partitions = []int32{0}
	g.Group = group
	g.MemberEpoch = -1
	g.Topics = append(g.Topics, t)
	req.Groups = append(req.Groups, g)
	resp, err := s.call(s.groups, req, 8)
	if err != nil {
		s.fail(fmt.Sprintf("fetching offsets of %s: %v", group, err))
		return 0
	}
	return resp.(*kmsg.OffsetFetchResponse).Groups[0].Topics[0].Partitions[0].Offset
}

// joiner is a classic group member that sometimes pauses or leaves.
type joiner struct {
	tally
	s  *sim
	id string
}

func (c *joiner) run(ctx context.Context, r *rand.Rand) {
	for ctx.Err() == nil {
		if r.IntN(10) == 0 {
			time.Sleep(time.Duration(r.IntN(9000)) * time.Millisecond) // possibly longer than its session timeout
		}
		c.live(ctx, r)
		time.Sleep(time.Duration(r.IntN(300)) * time.Millisecond)
	}
}

// live joins the group and stays until an error occurs.
func (c *joiner) live(ctx context.Context, r *rand.Rand) {
	sub := kmsg.NewConsumerMemberMetadata()
	sub.Topics = []string{"t"}
	req := kmsg.NewPtrJoinGroupRequest()
	p := kmsg.NewJoinGroupRequestProtocol()
	p.Name = "range"
	p.Metadata = sub.AppendTo(nil)
	req.Group = "classic"
	req.MemberID = c.id
	req.ProtocolType = "consumer"
	req.SessionTimeoutMillis = 5000
	req.RebalanceTimeoutMillis = 8000
	req.Protocols = append(req.Protocols, p)
	resp, err := c.s.call(c.s.groups, req, 9)
	if err != nil {
		return
	}
	j := resp.(*kmsg.JoinGroupResponse)
	c.id = j.MemberID
	if j.ErrorCode != 0 {
		if kerr.ErrorForCode(j.ErrorCode) == kerr.UnknownMemberID {
			c.id = ""
		}
		return
	}
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group = "classic"
	sync.MemberID = c.id
	sync.Generation = j.Generation
	for _, m := range j.Members {
		a := kmsg.NewSyncGroupRequestGroupAssignment()
		a.MemberID = m.MemberID
		a.MemberAssignment = []byte(m.MemberID)
		sync.GroupAssignment = append(sync.GroupAssignment, a)
	}
	resp, err = c.s.call(c.s.groups, sync, 5)
	if err != nil || resp.(*kmsg.SyncGroupResponse).ErrorCode != 0 {
		return
	}
	if got := string(resp.(*kmsg.SyncGroupResponse).MemberAssignment); got != c.id {
		c.s.fail(fmt.Sprintf("%s is %s and is assigned %q", c.name, c.id, got))
	}
	for ctx.Err() == nil {
		beat := kmsg.NewPtrHeartbeatRequest()
		beat.Group = "classic"
		beat.MemberID = c.id
		beat.Generation = j.Generation
		resp, err := c.s.call(c.s.groups, beat, 4)
		switch {
		case err != nil: // the coordinator may have moved
		case resp.(*kmsg.HeartbeatResponse).ErrorCode != 0:
			if kerr.ErrorForCode(resp.(*kmsg.HeartbeatResponse).ErrorCode) == kerr.UnknownMemberID {
				c.id = ""
			}
			return
		default:
			c.n.Add(1)
		}
		time.Sleep(time.Second)
	}
}

// consumer is a simulated group member that uses the consumer protocol (KIP-848).
type consumer struct {
	tally
	s     *sim
	epoch int32
	owned []kmsg.ConsumerGroupHeartbeatRequestTopic
}

func (c *consumer) run(ctx context.Context, r *rand.Rand) {
	for ctx.Err() == nil {
		if r.IntN(30) == 0 {
			time.Sleep(time.Duration(r.IntN(9000)) * time.Millisecond)
		}
		c.heartbeat()
		time.Sleep(time.Duration(r.IntN(1000)) * time.Millisecond)
	}
}

func (c *consumer) heartbeat() {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group = "consumer"
	req.MemberID = c.name
	req.MemberEpoch = c.epoch
	req.Topics = c.owned
	req.RebalanceTimeoutMillis = 5000
	req.SubscribedTopicNames = []string{"t"}
	if c.epoch == 0 {
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	}
	resp, err := c.s.call(c.s.groups, req, 1)
	if err != nil {
		return
	}
	r := resp.(*kmsg.ConsumerGroupHeartbeatResponse)
	switch kerr.ErrorForCode(r.ErrorCode) {
	case nil:
		c.n.Add(1)
		c.epoch = r.MemberEpoch
		if r.Assignment != nil {
			c.owned = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
			for _, t := range r.Assignment.Topics {
				c.owned = append(c.owned,
					kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: t.TopicID, Partitions: t.Partitions})
			}
		}
	case kerr.UnknownMemberID, kerr.FencedMemberEpoch,
		kerr.GroupIDNotFound: // all sessions expired, and the empty group was deleted
		c.epoch = 0
		c.owned = nil
	}
}

// transactor runs transactions, each with one record in t-0 and an increasing offset commit.
type transactor struct {
	tally
	s     *sim
	by    model.Producer
	tried int64
	ends  map[model.Producer]bool // acknowledged outcomes, by the producer ID and epoch expected in the markers
	acked int64                   // offset of the last transaction that is known to be committed
	maybe map[int64]bool          // whether the transaction with a given offset may have committed
}

func (c *transactor) run(ctx context.Context, r *rand.Rand) {
	c.by = model.NoProducer
	for ctx.Err() == nil {
		if c.by == model.NoProducer {
			c.init()
		} else if !c.transact(r) {
			c.by = model.NoProducer
		}
		time.Sleep(time.Duration(r.IntN(400)) * time.Millisecond)
		if r.IntN(20) == 0 {
			c.by = model.NoProducer // simulates a crash
		}
	}
}

func (c *transactor) init() {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID = &c.name
	req.TransactionTimeoutMillis = 4000
	req.SetVersion(5)
	c.s.mu.Lock()
	c.s.fresh++
	fresh := c.s.fresh
	c.s.mu.Unlock()
	resp, err := c.s.call(c.s.txns, &txn.Init{InitProducerIDRequest: req, Fresh: fresh}, 5)
	if err != nil {
		return
	}
	if r := resp.(*kmsg.InitProducerIDResponse); r.ErrorCode == 0 {
		c.by = model.Producer{ID: r.ProducerID, Epoch: r.ProducerEpoch}
	}
}

// retry sends a request until the coordinator returns a result that is not retriable.
func (c *transactor) retry(
	p *simPart, version int16, ask func() kmsg.Request, code func(kmsg.Response) int16,
) (kmsg.Response, error) {
	for range 100 {
		resp, err := c.s.call(p, ask(), version)
		if err == nil {
			err = kerr.ErrorForCode(code(resp))
			if err != kerr.ConcurrentTransactions {
				return resp, err
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	return nil, errSilent
}

// transact runs one transaction. It returns false if the producer must reinitialize.
func (c *transactor) transact(r *rand.Rand) bool {
	topics := []kmsg.AddPartitionsToTxnRequestTransactionTopic{{Topic: data0.Topic, Partitions: []int32{0}}}
	offsets := r.IntN(2) == 0
	if offsets {
		topics = append(topics,
			kmsg.AddPartitionsToTxnRequestTransactionTopic{Topic: offsets0.Topic, Partitions: []int32{0}})
	}
	_, err := c.retry(c.s.txns, 5, func() kmsg.Request {
		req := kmsg.NewPtrAddPartitionsToTxnRequest()
		t := kmsg.NewAddPartitionsToTxnRequestTransaction()
		t.TransactionalID = c.name
		t.ProducerID = c.by.ID
		t.ProducerEpoch = c.by.Epoch
		t.Topics = topics
		req.Transactions = append(req.Transactions, t)
		return req
	}, func(resp kmsg.Response) int16 {
		return resp.(*kmsg.AddPartitionsToTxnResponse).Transactions[0].Topics[0].Partitions[0].ErrorCode
	})
	if err != nil {
		return false
	}
	commit := r.IntN(3) > 0
	if offsets {
		c.tried++
		resp, err := c.s.call(c.s.groups, c.offset(), 4)
		commit = commit && err == nil && resp.(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode == 0
		c.maybe[c.tried] = commit
	}
	marks := model.Producer{ID: c.by.ID, Epoch: c.by.Epoch + 1} // with transaction.version 2, markers carry the bumped epoch
	resp, err := c.retry(c.s.txns, 5, func() kmsg.Request {
		req := kmsg.NewPtrEndTxnRequest()
		req.TransactionalID = c.name
		req.ProducerID = c.by.ID
		req.ProducerEpoch = c.by.Epoch
		req.Commit = commit
		req.SetVersion(5)
		return &txn.End{EndTxnRequest: req, Fresh: -1}
	}, func(resp kmsg.Response) int16 { return resp.(*kmsg.EndTxnResponse).ErrorCode })
	if err != nil {
		return false
	}
	c.ends[marks] = commit
	if commit && offsets {
		c.acked = c.tried
	}
	c.n.Add(1)
	e := resp.(*kmsg.EndTxnResponse)
	c.by = model.Producer{ID: e.ProducerID, Epoch: e.ProducerEpoch}
	return true
}

func (c *transactor) offset() kmsg.Request {
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	t := kmsg.NewTxnOffsetCommitRequestTopic()
	p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	t.Topic = "t"
	p.Offset = c.tried
	t.Partitions = append(t.Partitions, p)
	req.TransactionalID = c.name
	req.Group = c.name
	req.ProducerID = c.by.ID
	req.ProducerEpoch = c.by.Epoch
	req.Topics = append(req.Topics, t)
	return req
}

// check compares the acknowledged outcomes with the stored markers and offsets.
func (c *transactor) check() {
	c.s.mu.Lock()
	for by, commit := range c.ends {
		if got, ok := c.s.marked[by]; !ok || got != commit {
			c.s.wrong = append(c.s.wrong, fmt.Sprintf(
				"%s: %v was told that it commits=%v; a marker is there=%v, commits=%v", c.name, by, commit, ok, got))
		}
	}
	c.s.mu.Unlock()
	got := c.s.fetched(c.name)
	if got < c.acked || got > 0 && !c.maybe[got] {
		c.s.fail(fmt.Sprintf("%s: offset %d was committed, %d is there", c.name, c.acked, got))
	}
}
