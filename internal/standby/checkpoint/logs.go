package checkpoint

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

// readCommitted is the isolation level in the protocol.
const readCommitted = 1

type logOffsets map[model.TopicPartition]model.Offset

// sourceLogs lists the start and end offsets of the source's partitions for checkpoints.
//
// A checkpoint needs several listings of all partitions, every few seconds. So each listing sends one ListOffsets
// request to each leader, in parallel, and the leaders are cached.
//
// A cached leader may have been deposed. If it reported an end of 90 while its successor is at 100, the checkpoint
// would lack records that its group offsets depend on. So each request names the leader's epoch, and a broker that has
// learned of a later election rejects the request.
type sourceLogs struct {
	cluster  fetch.Cluster
	topics   topicSet
	metadata *fetch.Metadata
	current  bool // the metadata has matched the topics, and no request has failed since
}

// follow sets the topics, and drops the cached leaders if the topics have changed.
func (l *sourceLogs) follow(topics topicSet) {
	if l.metadata == nil || !maps.Equal(l.topics, topics) {
		l.topics = topics
		l.metadata = fetch.NewMetadata(l.cluster, topics.names()...)
		l.current = false
	}
}

// refresh loads the leaders. It returns ErrTopicChanged if a topic no longer matches its mirror.
func (l *sourceLogs) refresh(ctx context.Context) error {
	l.current = false
	if err := l.metadata.Refresh(ctx); err != nil {
		return fmt.Errorf("cannot describe the source's topics: %w", err)
	}
	for _, name := range l.topics.names() {
		source := l.metadata.Topic(name)
		if err := l.topics[name].check(source.ID, len(source.Leaders)); err != nil {
			return err
		}
	}
	l.current = true
	return nil
}

// ends returns the high watermarks.
func (l *sourceLogs) ends(ctx context.Context, partitions []model.TopicPartition) (logOffsets, error) {
	return l.list(ctx, partitions, fetch.Latest, fetch.ReadUncommitted)
}

// list returns an offset for every partition, or an error. timestamp is fetch.Earliest or fetch.Latest.
func (l *sourceLogs) list(
	ctx context.Context, partitions []model.TopicPartition, timestamp int64, isolation fetch.Isolation,
) (logOffsets, error) {
	offsets := make(logOffsets, len(partitions))
	err := retryStep(ctx, func(ctx context.Context) error {
		if !l.current {
			if err := l.refresh(ctx); err != nil {
				return err
			}
		}
		err := l.listOnce(ctx, l.requests(partitions, timestamp, isolation), offsets)
		// Retry only the partitions that have no offset yet, after looking up the leaders again.
		partitions = slices.DeleteFunc(slices.Clone(partitions), func(tp model.TopicPartition) bool {
			_, listed := offsets[tp]
			return listed
		})
		if len(partitions) > 0 {
			l.current = false
			// A response can omit a partition without any error.
			return cmp.Or(err, listingError(partitions[0], admin.ErrNoResult))
		}
		return nil
	})
	return offsets, err
}

// requests returns a request for each leader. The partitions of a topic must be adjacent.
func (l *sourceLogs) requests(
	partitions []model.TopicPartition, timestamp int64, isolation fetch.Isolation,
) map[int32]*kmsg.ListOffsetsRequest {
	requests := map[int32]*kmsg.ListOffsetsRequest{}
	for _, tp := range partitions {
		leader := l.metadata.Topic(tp.Topic).Leader(tp.Partition)
		req := requests[leader.ID]
		if req == nil {
			req = kmsg.NewPtrListOffsetsRequest()
			// Ask as a consumer. A replica would get the log end offset, which includes uncommitted records.
			req.ReplicaID = int32(model.NoNode)
			if isolation == fetch.ReadCommitted {
				req.IsolationLevel = readCommitted
			}
			requests[leader.ID] = req
		}
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != tp.Topic {
			req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: tp.Topic})
		}
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition = tp.Partition
		p.CurrentLeaderEpoch = leader.Epoch
		p.Timestamp = timestamp
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, p)
	}
	return requests
}

// listOnce sends the requests in parallel, adds the offsets that it gets to into, and returns the first error.
func (l *sourceLogs) listOnce(ctx context.Context, requests map[int32]*kmsg.ListOffsetsRequest, into logOffsets) error {
	var mu sync.Mutex
	var g errgroup.Group
	for leader, req := range requests {
		g.Go(func() error {
			first := model.TopicPartition{Topic: req.Topics[0].Topic, Partition: req.Topics[0].Partitions[0].Partition}
			// requests has grouped the partitions without a leader under a negative ID.
			if leader < 0 {
				return listingError(first, kerr.LeaderNotAvailable)
			}
			resp, err := req.RequestWith(ctx, l.cluster.Broker(leader))
			if err != nil {
				return listingError(first, &fetch.RequestError{Key: kmsg.ListOffsets, Err: err})
			}
			mu.Lock()
			defer mu.Unlock()
			return into.add(resp)
		})
	}
	return g.Wait()
}

func (o logOffsets) add(resp *kmsg.ListOffsetsResponse) (failure error) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			tp := model.TopicPartition{Topic: t.Topic, Partition: p.Partition}
			switch {
			case p.ErrorCode == 0 && p.Offset >= 0:
				o[tp] = model.Offset(p.Offset)
			// Go on after a failure, so that the retry needs only the remaining partitions.
			case failure == nil:
				failure = listingError(tp, cmp.Or(kerr.ErrorForCode(p.ErrorCode), error(kerr.OffsetNotAvailable)))
			}
		}
	}
	return failure
}

func listingError(tp model.TopicPartition, err error) error {
	return fmt.Errorf("cannot list the offsets of %s in the source: %w", tp, err)
}
