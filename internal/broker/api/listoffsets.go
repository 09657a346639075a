package api

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/storage"
)

// Consumers use ListOffsets to find where to start: at the beginning of a partition, at its end, or at a time. Most
// lookups need only the local log, and run on the connection's goroutine.
//
// A lookup in a tiered partition may take seconds. A search by time may read from the object store, and a new leader
// must first load the partition's chain, the list of its segments in that store. Such lookups are collected and run
// concurrently in the background, with a timeout.

// Special timestamp values in ListOffsets requests.
const (
	tsLatest          = -1
	tsEarliest        = -2
	tsMax             = -3
	tsEarliestLocal   = -4
	tsLatestTiered    = -5
	tsEarliestPending = -6
)

// specialSince maps each special timestamp to the first request version that supports it.
var specialSince = map[int64]int16{
	tsLatest:          1,
	tsEarliest:        1,
	tsMax:             7,
	tsEarliestLocal:   8,
	tsLatestTiered:    9,
	tsEarliestPending: 11,
}

// timeoutSince is the first request version with a timeout (KIP-1075).
const timeoutSince = 10

// offsetQuery is the lookup of one partition.
type offsetQuery struct {
	partition *broker.Partition
	timestamp int64
	limit     model.Offset // the end of the log for this client
	out       *kmsg.ListOffsetsResponseTopicPartition
}

// listOffsets handles ListOffsets (key 2, versions 1 to 11), which looks up an offset by timestamp
// or special value. v2 adds the isolation level, v4 leader epochs, and v7 to v11 more special
// values.
func (c call) listOffsets() {
	req := c.msg.(*kmsg.ListOffsetsRequest)
	resp := kmsg.NewPtrListOffsetsResponse()
	img := c.image()
	// A partition that is listed twice gets INVALID_REQUEST in both places.
	seen := make(map[model.TopicPartition]int)
	for _, rt := range req.Topics {
		for _, rp := range rt.Partitions {
			seen[model.TopicPartition{Topic: rt.Topic, Partition: rp.Partition}]++
		}
	}
	var remote []offsetQuery
	for _, rt := range req.Topics {
		if len(rt.Partitions) == 0 {
			continue
		}
		t := kmsg.NewListOffsetsResponseTopic()
		t.Topic = rt.Topic
		may := c.may(acl.Describe, acl.Topic, rt.Topic)
		// Allocate the slice in full, because the background lookups keep pointers into it.
		t.Partitions = make([]kmsg.ListOffsetsResponseTopicPartition, len(rt.Partitions))
		for i, rp := range rt.Partitions {
			p := &t.Partitions[i]
			p.Partition = rp.Partition
			p.Timestamp = -1
			p.Offset = -1
			p.LeaderEpoch = -1
			var err error
			if !may {
				err = denied(acl.Topic)
			} else if seen[model.TopicPartition{Topic: rt.Topic, Partition: rp.Partition}] > 1 {
				err = kerr.InvalidRequest
			} else {
				err = c.offset(img, rt.Topic, rp, req, p, &remote)
			}
			p.ErrorCode = c.listOffsetsCode(err)
		}
		resp.Topics = append(resp.Topics, t)
	}
	if len(remote) == 0 {
		c.reply(resp)
		return
	}
	go func() { // the connection's later requests start meanwhile
		c.searchRemote(remote, req.TimeoutMillis)
		c.reply(resp)
	}()
}

// offset looks up the offset of one partition. If that may wait for the object store, it appends the
// query to remote instead.
func (c call) offset(
	img *image.Image,
	topic string,
	rp kmsg.ListOffsetsRequestTopicPartition,
	req *kmsg.ListOffsetsRequest,
	out *kmsg.ListOffsetsResponseTopicPartition,
	remote *[]offsetQuery,
) error {
	if rp.Timestamp < 0 {
		if since, ok := specialSince[rp.Timestamp]; !ok || c.Version < since {
			return kerr.UnsupportedVersion
		}
	}
	p, err := c.s.partition(img, topic, rp.Partition)
	if err != nil {
		return err
	}
	if _, err := p.Lead(model.Epoch(rp.CurrentLeaderEpoch)); err != nil {
		return err
	}
	byTime := searchesByTime(rp.Timestamp)
	if req.ReplicaID < 0 && !p.Settled() && (rp.Timestamp == tsLatest || byTime) {
		// The end offset that consumers see must not decrease after a leader change (KIP-207).
		return kerr.OffsetNotAvailable
	}
	// Read the high watermark after the Settled check, or the value could still be from before the leader caught up.
	limit := p.High()
	switch {
	case req.ReplicaID >= 0:
		limit = p.Log().EndOffset()
	case req.IsolationLevel == 1: // read_committed
		limit = p.Stable()
	}
	q := offsetQuery{partition: p, timestamp: rp.Timestamp, limit: limit, out: out}
	// A consumer's lookup waits if the chain, and with it the log start offset, is not known yet. A follower's lookup
	// does not, because that would hold up its fetches.
	if p.Tiered() && (byTime || !p.StartKnown() && req.ReplicaID < 0) {
		*remote = append(*remote, q)
		return nil
	}
	return q.lookUp(c.s.ctx)
}

// searchesByTime reports whether a timestamp asks for a search of the records.
func searchesByTime(timestamp int64) bool { return timestamp == tsMax || timestamp >= 0 }

func (q *offsetQuery) lookUp(ctx context.Context) error {
	if searchesByTime(q.timestamp) {
		return q.search(ctx)
	}
	return q.locate()
}

// locate looks up a special value that is not a search by time. Its results match Kafka's
// UnifiedLog.fetchOffsetByTimestamp.
func (q *offsetQuery) locate() error {
	p := q.partition
	switch q.timestamp {
	case tsLatest:
		q.out.Offset = int64(q.limit)
		q.out.LeaderEpoch = int32(p.Role().Epoch)
	case tsEarliest:
		start, err := p.ExactStart()
		if err != nil {
			return err
		}
		q.set(start)
	case tsEarliestLocal:
		q.set(p.Log().StartOffset())
	case tsLatestTiered, tsEarliestPending:
		if !p.Tiered() {
			return nil
		}
		end, some, err := p.Uploaded()
		if err != nil {
			return err
		}
		if q.timestamp == tsEarliestPending {
			q.set(end)
		} else if some {
			q.set(end - 1)
		}
	}
	return nil
}

func (q *offsetQuery) set(offset model.Offset) {
	q.out.Offset = int64(offset)
	q.out.LeaderEpoch = int32(q.partition.EpochOf(offset))
}

// search looks up a timestamp, or the largest one. Unlike Kafka, it looks for the largest in the remote
// segments too.
func (q *offsetQuery) search(ctx context.Context) error {
	p := q.partition
	var at storage.OffsetTime
	var ok bool
	var err error
	if q.timestamp == tsMax {
		at, ok, err = p.MaxTimestamp(ctx, q.limit)
	} else {
		at, ok, err = p.OffsetForTime(ctx, q.timestamp, q.limit)
	}
	// If no record matches, there is no error and the offset stays -1.
	if err != nil || !ok {
		return p.ReadError(p.Role(), err)
	}
	q.out.Offset = int64(at.Offset)
	q.out.Timestamp = at.Timestamp
	q.out.LeaderEpoch = int32(at.Epoch)
	return nil
}

// maxRemoteSearches limits the partitions of one request that are searched at the same time.
const maxRemoteSearches = 16

// chainWait is how long a lookup waits for a new leader to load its chain, before it gets OFFSET_NOT_AVAILABLE. It is
// short, because the connection's later responses wait behind this response.
const chainWait = 2 * time.Second

// searchRemote runs the lookups that may wait for the object store or the chain. A lookup that does not end within the
// request's timeout gets REQUEST_TIMED_OUT.
func (c call) searchRemote(queries []offsetQuery, timeoutMillis int32) {
	timeout := int64(timeoutMillis)
	if c.Version < timeoutSince || timeout <= 0 {
		timeout = min(c.s.cfg.Broker.Settings().Long(config.RemoteListOffsetsRequestTimeoutMs), math.MaxInt32)
	}
	ctx, cancel := context.WithTimeout(c.s.ctx, time.Duration(timeout)*time.Millisecond)
	defer cancel()
	// Cancel the searches if the client disconnects. The goroutine may outlive the request, so it must not use c.
	closed := c.Conn().Done()
	go func() {
		select {
		case <-closed:
			cancel()
		case <-ctx.Done():
		}
	}()
	loading, stop := context.WithTimeout(ctx, chainWait)
	defer stop()
	slots := make(chan struct{}, maxRemoteSearches)
	var searches sync.WaitGroup
	for _, q := range queries {
		slots <- struct{}{}
		searches.Go(func() {
			err := q.partition.RetryForChain(loading, func() error { return q.lookUp(ctx) })
			q.out.ErrorCode = c.listOffsetsCode(err)
			<-slots
		})
	}
	searches.Wait()
}

// listOffsetsCode returns the error code of a partition in the request's version.
func (c call) listOffsetsCode(err error) int16 {
	const offsetNotAvailableSince = 5
	errCode := code(err)
	if errCode == kerr.OffsetNotAvailable.Code && c.Version < offsetNotAvailableSince {
		return kerr.LeaderNotAvailable.Code
	}
	return errCode
}
