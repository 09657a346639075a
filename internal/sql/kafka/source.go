// Package kafka reads topics for package sql from any Kafka cluster. It creates no topic, group or
// offset.
//
// A reader sends Fetch requests itself instead of using a consumer, because a query must know its
// exact position: a consumer delivers nothing for aborted records, markers and empty batches, so it
// cannot tell the end of the history from a slow broker.
package kafka

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/admin"
	"ottla.dev/ottla/internal/human"
	"ottla.dev/ottla/internal/model"
	"ottla.dev/ottla/internal/sql"
)

// Source is a cluster as one query sees it. It is not safe for concurrent use.
type Source struct {
	// Client is for metadata and offsets.
	Client *kgo.Client
	// Connect returns a client for a reader. Each has its own, because a broker responds to the
	// requests of a connection in order, and a Fetch request may wait.
	Connect func() (*kgo.Client, error)
	// Timeout limits a request, and how long a query over history retries a partition.
	Timeout time.Duration

	ends map[model.TopicPartition]int64 // of the history
}

// Topics returns the names of the topics that the user may describe.
func (s *Source) Topics(ctx context.Context) (names []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, s.Client)
	if err != nil {
		return nil, err
	}
	for _, t := range resp.Topics {
		if t.Topic != nil {
			names = append(names, *t.Topic)
		}
	}
	return names, nil
}

// Open implements sql.Source.
func (s *Source) Open(ctx context.Context, req sql.Request) (sql.Reader, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	r := &reader{Request: req, timeout: s.Timeout}
	meta, err := describe(ctx, s.Client, req.Topic)
	if err != nil {
		return nil, explained{admin.TopicError(req.Topic, err), err}
	}
	r.topicID = meta.TopicID
	r.update(meta)
	r.selected = len(r.partitions)
	r.counted = r.known
	if err := s.position(ctx, r); err != nil {
		return nil, err
	}
	if r.client, err = s.Connect(); err != nil {
		return nil, err
	}
	r.broker = func(id int32) kmsg.Requestor { return r.client.Broker(int(id)) }
	r.decompressor, _ = r.client.OptValue(kgo.WithDecompressor).(kgo.Decompressor) // it has the client's limit on a batch
	return r, nil
}

// explained is an error with a better message than that of its cause.
type explained struct {
	error
	cause error
}

func (e explained) Unwrap() error { return e.cause }

// position sets the range of the history in each partition of r.
func (s *Source) position(ctx context.Context, r *reader) (err error) {
	var wanted []int32
	for _, p := range r.partitions {
		wanted = append(wanted, p.id)
	}
	if len(wanted) == 0 {
		return nil
	}
	adm := kadm.NewClient(s.Client)
	list := func(f admin.ListFunc) (offsets map[int32]int64) {
		if err == nil {
			offsets, err = admin.ListOffsets(ctx, f, r.Topic, wanted)
		}
		return offsets
	}
	// The high watermarks come before the last stable offsets, so that they are higher only if a
	// transaction is open. The times come last: without a match, the result is the end of the log.
	starts := list(adm.ListStartOffsets)
	highWatermarks := list(adm.ListEndOffsets)
	ends := list(adm.ListCommittedOffsets)
	var since map[int32]int64
	if r.Since >= 0 {
		since = list(admin.OffsetsAt(adm, time.UnixMilli(r.Since)))
	}
	if err != nil {
		return err
	}
	if s.ends == nil {
		s.ends = map[model.TopicPartition]int64{}
	}
	var blocked int64
	for _, p := range r.partitions {
		key := model.TopicPartition{Topic: r.Topic, Partition: p.id}
		if _, known := s.ends[key]; !known {
			s.ends[key] = ends[p.id]
		}
		p.end = s.ends[key]
		p.next = max(starts[p.id], min(max(r.FirstOffset, since[p.id]), p.end))
		if r.LastOffset < p.end && !r.Follow {
			p.end = r.LastOffset + 1
		} else {
			blocked += max(0, highWatermarks[p.id]-ends[p.id])
		}
		r.total += max(0, p.end-p.next)
	}
	if blocked > 0 && !r.Follow {
		r.warnings = append(r.warnings, fmt.Sprintf(
			"topic %s: %s at the end not read, blocked by an open transaction; `ottla txn list --state ongoing` shows it",
			r.Topic,
			human.Count(blocked, "record", "records"),
		))
	}
	return nil
}

// describe returns the current metadata of a topic.
func describe(ctx context.Context, cl *kgo.Client, topic string) (kmsg.MetadataResponseTopic, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	req.AllowAutoTopicCreation = false
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return kmsg.MetadataResponseTopic{}, err
	}
	if len(resp.Topics) != 1 {
		return kmsg.MetadataResponseTopic{}, fmt.Errorf("the Metadata response has %d topics", len(resp.Topics))
	}
	return resp.Topics[0], kerr.ErrorForCode(resp.Topics[0].ErrorCode)
}
