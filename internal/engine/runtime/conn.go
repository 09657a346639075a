package runtime

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/sys/retry"
)

// A conn sends requests to partition leaders and coordinators, and retries them when these move. It is safe for
// concurrent use.
//
// It uses kgo only for connections, and not as a consumer or producer. That lets the runtime work on whole batches, and
// decide every retry itself. A ListOffsets request without a response can simply be repeated, for example, but a
// repeated EndTxn could end the next transaction. Errors thus fall into three classes: retriable errors, abortErrors,
// after which a worker starts again from its last commit, and all others, which stop the application.
type conn struct {
	cl *kgo.Client
	// ctx is the context of all requests. Canceling a request closes its connection, which other requests share, so a
	// caller's own context only ends the retries.
	ctx    context.Context
	cancel context.CancelFunc
	report func(error) // gets the errors that are retried

	cluster  fetch.Cluster
	metadata *fetch.Metadata // of the application's topics
}

const (
	minRetryDelay = 2 * time.Millisecond
	maxRetryDelay = 500 * time.Millisecond
)

// dial creates a client whose metadata covers the given topics.
func dial(ctx context.Context, opts []kgo.Opt, topics []string, report func(error)) (*conn, error) {
	versions := kversion.Stable()
	for key, version := range map[kmsg.Key]int16{
		// The producer uses the transaction protocol with explicit AddPartitionsToTxn, which all brokers have.
		kmsg.Produce:            11,
		kmsg.AddPartitionsToTxn: 3,
		kmsg.TxnOffsetCommit:    3,
		kmsg.EndTxn:             3,
		kmsg.InitProducerID:     4,
		// Later versions take topic IDs instead of names, or several groups.
		kmsg.OffsetCommit: 8,
		kmsg.OffsetFetch:  7,
		// The runtime needs nothing from later versions. Fetch 13 is the first with topic IDs.
		kmsg.ListOffsets: 7,
		kmsg.Fetch:       13,
	} {
		versions.SetMaxKeyVersion(key.Int16(), version)
	}
	// Later options win: the user's options override the first list, but not the last.
	cl, err := kgo.NewClient(slices.Concat(
		[]kgo.Opt{kgo.ClientID("ottla-streams"), kgo.ProducerBatchCompression(kgo.NoCompression())}, opts,
		[]kgo.Opt{kgo.MaxVersions(versions), kgo.RequiredAcks(kgo.AllISRAcks()), kgo.RequestRetries(1)})...)
	if err != nil {
		return nil, fmt.Errorf("invalid client options: %w", err)
	}
	// Such a client would start to consume on its own.
	if group, _ := cl.OptValue(kgo.ConsumerGroup).(string); group != "" || len(cl.GetConsumeTopics()) > 0 {
		cl.Close()
		return nil, errors.New("invalid client options: they must not set a consumer group or topics to consume")
	}
	c := &conn{cl: cl, report: report, cluster: fetch.Via(cl)}
	c.metadata = fetch.NewMetadata(c.cluster, topics...)
	c.ctx, c.cancel = context.WithCancel(ctx)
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
	// An abortError may wrap an error that would be retriable by itself.
	if errors.As(err, new(abortError)) {
		return false
	}
	if errclass.HasCode(err) {
		return errclass.RetriableTransaction(err)
	}
	return errors.As(err, new(transportError)) || fetch.Retriable(err)
}

// send sends a request once. to is a broker or the client.
func send[Response kmsg.Response](ctx context.Context, to kmsg.Requestor, req kmsg.Request) (r Response, err error) {
	resp, err := to.Request(ctx, req)
	if err != nil {
		return r, transportError{fmt.Errorf("%s request: %w", kmsg.NameForKey(req.Key()), err)}
	}
	return resp.(Response), nil
}

// retry calls f until it succeeds, its error is not retriable, or ctx ends.
func (c *conn) retry(ctx context.Context, f func() error) error {
	var err error
	for attempt := range retry.Doubling(minRetryDelay, maxRetryDelay).Loop(ctx) {
		err = f()
		if err == nil || !retriable(err) {
			return err
		}
		if ctx.Err() == nil && attempt.Elapsed() > retry.QuietTime {
			c.report(err)
		}
	}
	return fmt.Errorf("%w (%w)", err, ctx.Err())
}

// refresh loads the metadata of the application's topics. Concurrent calls share a request.
func (c *conn) refresh() error {
	return needs(readOrWrite, c.metadata.Refresh(c.ctx))
}

// topic returns a topic as of the last refresh.
func (c *conn) topic(name string) fetch.TopicMetadata { return c.metadata.Topic(name) }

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

// leader returns the leader of a partition as of the last refresh.
func (c *conn) leader(p partitionID) fetch.Leader { return c.topic(p.topic).Leader(p.partition) }

// listOffset returns the offset of the first record at or after a timestamp, or -1 if there is none. The timestamp may
// be fetch.Earliest or fetch.Latest.
func (c *conn) listOffset(
	ctx context.Context, p partitionID, timestamp int64, isolation fetch.Isolation,
) (offset int64, err error) {
	query := fetch.OffsetQuery{Topic: p.topic, Partition: p.partition, Timestamp: timestamp, Isolation: isolation}
	err = c.retry(ctx, func() (err error) {
		offset, err = c.cluster.ListOffset(c.ctx, c.leader(p), query)
		return p.wrap(c.refreshAfter(needs("Describe", err)))
	})
	return offset, err
}

// refreshAfter refreshes the metadata if err may be due to stale leaders. It returns err, unless the refresh fails with
// an error that is not retriable.
func (c *conn) refreshAfter(err error) error {
	if err != nil && retriable(err) {
		if failed := c.refresh(); failed != nil && !retriable(failed) {
			return failed
		}
	}
	return err
}

// listRange returns the log start offset, and the end of the log at an isolation level.
func (c *conn) listRange(ctx context.Context, p partitionID, isolation fetch.Isolation) (r logRange, err error) {
	r.start, err = c.listOffset(ctx, p, fetch.Earliest, fetch.ReadUncommitted)
	if err != nil {
		return r, err
	}
	r.end, err = c.listOffset(ctx, p, fetch.Latest, isolation)
	if err != nil {
		return r, err
	}
	r.gaps, err = c.listGaps(ctx, p, r.end)
	return r, err
}

// listGaps returns the ranges of offsets that were skipped in a partition when the cluster was restored from a backup.
// end is the partition's end offset.
func (c *conn) listGaps(ctx context.Context, p partitionID, end int64) (gaps gap.List, _ error) {
	err := c.retry(ctx, func() (err error) {
		if gaps, err = fetch.PartitionGaps(ctx, c.cl, p.topic, p.partition, end); err != nil {
			return transportError{err}
		}
		return nil
	})
	return gaps, err
}

// A coordinator is the broker in charge of a group or a transactional ID.
type coordinator struct {
	conn *conn
	key  string
	kind int8
	node atomic.Pointer[kgo.Broker]
	// nodeID is the broker ID of the last coordinator that was found.
	nodeID atomic.Int32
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
			co.nodeID.Store(resp.NodeID)
		}
		err := f(node)
		// The coordinator may have moved, so make the next attempt look it up again.
		if errors.As(err, new(transportError)) || errclass.Is(err, kerr.NotCoordinator, kerr.CoordinatorNotAvailable) {
			co.node.Store(nil)
			err = co.conn.refreshAfter(err) // the broker may have a new address
		}
		return err
	})
}
