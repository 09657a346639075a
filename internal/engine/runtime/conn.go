package runtime

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// A conn sends requests to the right brokers. kgo provides the connections; the runtime does its own
// fetching, producing and group membership, which lets it work on whole batches and decide every retry.
// It is safe for concurrent use.
type conn struct {
	cl *kgo.Client
	// ctx is that of requests. Canceling a request closes its connection, which others share, so a
	// caller's context only ends the retries.
	ctx    context.Context
	cancel context.CancelFunc
	names  []string
	report func(error) // gets the errors that are retried

	topics     atomic.Pointer[map[string]topicMeta]
	refreshing sync.Mutex
	refreshed  time.Time // when the last refresh began
}

type topicMeta struct {
	id      [16]byte
	leaders []leader
}

type leader struct{ node, epoch int32 }

func dial(ctx context.Context, opts []kgo.Opt, topics []string, report func(error)) (*conn, error) {
	// The producer uses the transaction protocol with explicit AddPartitionsToTxn, which all brokers have.
	versions := kversion.Stable()
	for key, version := range map[kmsg.Key]int16{
		kmsg.Produce: 11, kmsg.AddPartitionsToTxn: 3, kmsg.TxnOffsetCommit: 3, kmsg.EndTxn: 3, kmsg.InitProducerID: 4,
		kmsg.OffsetCommit: 8, kmsg.OffsetFetch: 7, kmsg.ListOffsets: 7, kmsg.Fetch: 13,
	} {
		versions.SetMaxKeyVersion(key.Int16(), version)
	}
	cl, err := kgo.NewClient(slices.Concat(
		[]kgo.Opt{kgo.ClientID("ottla-streams"), kgo.ProducerBatchCompression(kgo.NoCompression())}, opts,
		[]kgo.Opt{kgo.MaxVersions(versions), kgo.RequiredAcks(kgo.AllISRAcks()), kgo.RequestRetries(1)})...)
	if err != nil {
		return nil, fmt.Errorf("invalid client options: %w", err)
	}
	if group, _ := cl.OptValue(kgo.ConsumerGroup).(string); group != "" || len(cl.GetConsumeTopics()) > 0 {
		cl.Close()
		return nil, errors.New("invalid client options: they must not set a consumer group or topics to consume")
	}
	c := &conn{cl: cl, names: topics, report: report}
	c.ctx, c.cancel = context.WithCancel(ctx)
	c.topics.Store(&map[string]topicMeta{})
	return c, nil
}

func (c *conn) close() {
	c.cancel()
	c.cl.Close()
}

// A transportError means that a request got no response, so it may or may not have taken effect.
type transportError struct{ error }

func (e transportError) Unwrap() error { return e.error }

// An abortError fails the current transaction, but not the application.
type abortError struct{ error }

func (e abortError) Unwrap() error { return e.error }

func retriable(err error) bool {
	if errors.As(err, new(abortError)) {
		return false
	}
	if code := (*kerr.Error)(nil); errors.As(err, &code) {
		return code.Retriable || code == kerr.ConcurrentTransactions
	}
	return errors.As(err, new(transportError))
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// send sends a request once. to is a broker or the client.
func send[Response kmsg.Response](ctx context.Context, to kmsg.Requestor, req kmsg.Request) (r Response, err error) {
	resp, err := to.Request(ctx, req)
	if err != nil {
		return r, transportError{fmt.Errorf("%s request: %w", kmsg.NameForKey(req.Key()), err)}
	}
	return resp.(Response), nil
}

func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}

// retry calls f until it succeeds, its error is not retriable, or ctx ends.
func (c *conn) retry(ctx context.Context, f func() error) error {
	for delay := 2 * time.Millisecond; ; delay = min(2*delay, 500*time.Millisecond) {
		err := f()
		if err == nil || !retriable(err) {
			return err
		}
		if ctx.Err() == nil && delay > 200*time.Millisecond { // shorter delays are routine
			c.report(err)
		}
		if stopped := sleep(ctx, delay); stopped != nil {
			return fmt.Errorf("%w (%w)", err, stopped)
		}
	}
}

// refresh loads the metadata of the application's topics. Concurrent calls share a request.
func (c *conn) refresh() error {
	called := time.Now()
	c.refreshing.Lock()
	defer c.refreshing.Unlock()
	if c.refreshed.After(called) {
		return nil
	}
	began := time.Now()
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation = false
	for _, name := range c.names {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := send[*kmsg.MetadataResponse](c.ctx, c.cl, req)
	if err != nil {
		return err
	}
	topics := map[string]topicMeta{}
	for _, t := range resp.Topics {
		if err := kerr.ErrorForCode(t.ErrorCode); t.Topic == nil || errors.Is(err, kerr.UnknownTopicOrPartition) {
			continue
		} else if err != nil {
			return fmt.Errorf("topic %q: %w", *t.Topic, needs("Describe", err))
		}
		meta := topicMeta{t.TopicID, slices.Repeat([]leader{{-1, -1}}, len(t.Partitions))}
		for _, p := range t.Partitions {
			if p.Partition >= 0 && int(p.Partition) < len(meta.leaders) {
				meta.leaders[p.Partition] = leader{p.Leader, p.LeaderEpoch}
			}
		}
		// A broker with stale metadata must not lead back to a former leader, whose log may end too early.
		if known := c.topic(*t.Topic); known.id == meta.id && meta.id != [16]byte{} {
			for p := range min(len(known.leaders), len(meta.leaders)) {
				if known.leaders[p].epoch > meta.leaders[p].epoch {
					meta.leaders[p] = known.leaders[p]
				}
			}
		}
		topics[*t.Topic] = meta
	}
	c.topics.Store(&topics)
	c.refreshed = began
	return nil
}

func (c *conn) topic(name string) topicMeta { return (*c.topics.Load())[name] }

// A partitionID names a partition.
type partitionID struct {
	topic     string
	partition int32
}

// wrap adds the partition to an error, if there is one.
func (p partitionID) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("topic %q, partition %d: %w", p.topic, p.partition, err)
}

// leader returns the leader of a partition as of the last refresh, or -1.
func (c *conn) leader(p partitionID) int32 { return c.leadership(p).node }

func (c *conn) leadership(p partitionID) leader {
	if leaders := c.topic(p.topic).leaders; int(p.partition) < len(leaders) {
		return leaders[p.partition]
	}
	return leader{-1, -1}
}

// The timestamps with a special meaning in ListOffsets.
const (
	latest   = -1
	earliest = -2
)

// listOffset returns the first offset with a timestamp, or -1 if there is none.
func (c *conn) listOffset(
	ctx context.Context, p partitionID, timestamp int64, committed bool,
) (offset int64, err error) {
	once := func() error {
		leader := c.leadership(p)
		if leader.node < 0 {
			return kerr.LeaderNotAvailable
		}
		req := kmsg.NewPtrListOffsetsRequest()
		part := kmsg.NewListOffsetsRequestTopicPartition()
		part.Partition = p.partition
		part.Timestamp = timestamp
		part.CurrentLeaderEpoch = leader.epoch
		if committed {
			req.IsolationLevel = 1
		}
		req.Topics = []kmsg.ListOffsetsRequestTopic{
			{Topic: p.topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{part}},
		}
		resp, err := send[*kmsg.ListOffsetsResponse](c.ctx, c.cl.Broker(int(leader.node)), req)
		if err != nil {
			return err
		}
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
			return errIncomplete
		}
		offset = resp.Topics[0].Partitions[0].Offset
		return needs("Describe", kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode))
	}
	err = c.retry(ctx, func() error { return p.wrap(c.refreshAfter(once())) })
	return offset, err
}

var errIncomplete = errors.New("the broker's response lacks a requested partition")

// refreshAfter refreshes the metadata if err may be due to stale leaders, and returns the error to act on.
func (c *conn) refreshAfter(err error) error {
	if err != nil && retriable(err) {
		if failed := c.refresh(); failed != nil && !retriable(failed) {
			return failed
		}
	}
	return err
}

// listRange returns the log start offset and the high watermark, or with committed set the last stable offset.
func (c *conn) listRange(ctx context.Context, p partitionID, committed bool) (r logRange, err error) {
	if r.start, err = c.listOffset(ctx, p, earliest, false); err == nil {
		r.end, err = c.listOffset(ctx, p, latest, committed)
	}
	return r, err
}

// A coordinator is the broker in charge of a group or a transactional ID.
type coordinator struct {
	conn *conn
	key  string
	kind int8
	node atomic.Pointer[kgo.Broker]
}

const (
	groupCoordinator = iota
	transactionCoordinator
)

// call runs f with the coordinator until it succeeds, as conn.retry does.
func (co *coordinator) call(ctx context.Context, f func(*kgo.Broker) error) error {
	return co.conn.retry(ctx, func() error {
		node := co.node.Load()
		if node == nil {
			req := kmsg.NewPtrFindCoordinatorRequest()
			req.CoordinatorKey = co.key
			req.CoordinatorType = co.kind
			resp, err := send[*kmsg.FindCoordinatorResponse](co.conn.ctx, co.conn.cl, req)
			if err == nil {
				err = kerr.ErrorForCode(resp.ErrorCode)
			}
			if err != nil {
				return fmt.Errorf("cannot find the coordinator of %q: %w", co.key, err)
			}
			node = co.conn.cl.Broker(int(resp.NodeID))
			co.node.Store(node)
		}
		err := f(node)
		if errors.As(err, new(transportError)) || isAny(err, kerr.NotCoordinator, kerr.CoordinatorNotAvailable) {
			co.node.Store(nil)
			err = co.conn.refreshAfter(err) // the broker may have a new address
		}
		return err
	})
}
