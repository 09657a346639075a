// Package verify compares a table with the topic that has its changes, while both are being written.
//
// A connector passes the records of the topic to a [History], which keeps what a copy of the table would hold for each
// key. It then converts the rows of both sides to one form, and passes them to a [Comparer]. That keeps a checksum for
// each range of key hashes, and compares single keys only in the ranges whose checksums differ.
//
// The table is not read at one position of the topic, so records from a position before that read on are "recent". A
// key with recent records is right if the table has any of its versions since that position. If it has none of them,
// the key counts as changing and not as a difference: the version may have been compacted, or left out of the read.
//
// Everything that grows with the number of keys is in temporary files. No type is safe for concurrent use.
package verify

import (
	"context"
	"fmt"
	"os"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/sys/tempstore"
	"ottla.dev/ottla/internal/text/human"
)

// reportEvery is the number of steps between two reports of the progress.
const reportEvery = 1024

// A Run is what the comparisons of one verification share.
type Run struct {
	host   connect.Host
	worker *connect.Verification
	store  *tempstore.Store
	codec  codec
	parser parser

	stepStores           uint64 // how many share the filters
	seenKeys, sortedKeys filter

	progress connect.Progress
	next     map[connect.TopicPartition]int64 // the first offset that has not been read
	topics   map[string]*topicState
}

type topicState struct {
	id       [16]byte
	starts   map[int32]int64 // by partition: where the last records end that were deleted unread
	origins  change.Origins
	rejected int64 // records that no comparison has got
}

func (r *Run) topic(name string) *topicState {
	if r.topics[name] == nil {
		r.topics[name] = &topicState{starts: map[int32]int64{}, origins: change.Origins{}}
	}
	return r.topics[name]
}

// Start returns a run, which the caller must close.
func Start(env connect.Env, worker *connect.Verification) (*Run, error) {
	store, err := tempstore.Open(os.TempDir(), "verify")
	if err != nil {
		return nil, err
	}
	return &Run{
		host:   env.Host,
		worker: worker,
		store:  store,
		next:   map[connect.TopicPartition]int64{},
		topics: map[string]*topicState{},
	}, nil
}

// Close deletes the temporary files.
func (r *Run) Close() { _ = r.store.Close() } // the next run removes what remains

// Begin reports a new activity, which counts rows. total is 0 if it is unknown.
func (r *Run) Begin(activity string, total int64) {
	r.progress = connect.Progress{Activity: activity, Total: total, Unit: "rows"}
	r.host.Report(r.progress)
}

// Step counts a row of the activity, and returns an error if the run has been canceled.
func (r *Run) Step(ctx context.Context) error {
	r.progress.Done++
	if r.progress.Done%reportEvery != 0 {
		return nil
	}
	if r.progress.Total > 0 { // it may be an estimate
		r.progress.Total = max(r.progress.Total, r.progress.Done)
	}
	r.host.Report(r.progress)
	return ctx.Err()
}

// CatchUp passes the records that the run has not read yet to each, one partition after another.
func (r *Run) CatchUp(ctx context.Context, topics []string, each func(*connect.SinkRecord) error) error {
	if len(topics) == 0 {
		return nil
	}
	partitions, err := r.worker.Partitions(ctx, topics...)
	if err != nil {
		return err
	}
	for _, p := range partitions {
		next := r.next[p.TopicPartition]
		topic := r.topic(p.Topic)
		if next > p.End || (next > 0 && topic.id != p.TopicID) {
			return fmt.Errorf("topic %s was created again or has lost records during the comparison", p.Topic)
		}
		topic.id = p.TopicID
		if p.Start > next {
			topic.starts[p.Partition] = p.Start
		}
		p.Start = max(p.Start, next)
		if p.Start >= p.End {
			continue
		}
		r.progress = connect.Progress{Activity: "reading " + p.String(), Total: p.End - p.Start, Unit: "records"}
		r.host.Report(r.progress)
		rejected, err := r.worker.Read(ctx, p, func(record *connect.SinkRecord) error {
			if header := headerOf(record, change.CompleteHeader); header != nil {
				topic.origins.AddReading(fmt.Appendf(nil, "%s", header.Value)) // text or bytes
			}
			if err := each(record); err != nil {
				return err
			}
			return r.Step(ctx)
		})
		if err != nil {
			return fmt.Errorf("cannot read %s: %w", p.TopicPartition, err)
		}
		topic.rejected += rejected
		r.next[p.TopicPartition] = p.End
	}
	return nil
}

// Finish is CatchUp for after the read of the tables. It reads to the end twice, because compaction may remove a
// record before it is read, if its key has one beyond the first end.
func (r *Run) Finish(ctx context.Context, topics []string, each func(*connect.SinkRecord) error) error {
	if err := r.CatchUp(ctx, topics, each); err != nil {
		return err
	}
	return r.CatchUp(ctx, topics, each)
}

// Reject counts a record that cannot be compared, such as one without a key.
func (r *Run) Reject(record *connect.SinkRecord) { r.topic(record.Origin.Topic).rejected++ }

// IsExpired reports whether a topic has lost records that its table needs.
func (r *Run) IsExpired(topic string) bool {
	_, incomplete := r.topic(topic).origins.FirstIncomplete(r.topic(topic).starts)
	return incomplete
}

// Unread returns the limit of a comparison with a topic whose records have not all been usable, or nothing.
func (r *Run) Unread(topic string) []string {
	if r.topic(topic).rejected == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s of topic %s could not be read as a change of a row with a key",
		human.Count(r.topic(topic).rejected, "record", "records"), topic)}
}
