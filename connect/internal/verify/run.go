// Package verify compares a table with the topic that has its changes, while both are being written.
//
// A connector passes the topic's records to a [History], which computes the row that a copy of the table would hold for
// each key. The connector then converts the rows of both sides to a common form, and passes them to a [Comparer]. The
// Comparer keeps a checksum for each range of key hashes, and compares individual keys only in ranges whose checksums
// differ.
//
// The read of the table does not correspond to one position in the topic. If a row changes from v=1 to v=2 during the
// read, either value is correct. So the connector picks a position before the read, and all later records are "recent".
// A key with recent records is equal if the table has any of its versions since that position. Otherwise it counts as
// changing and not as different: the matching version may have been compacted, or the read may have left the row out.
//
// Everything that grows with the number of keys is in temporary files. No type is safe for concurrent use.
//
// To run the main tests of this package:
//
//	go test ./connect/internal/verify ./connect/jdbc
//	./test ./compat/pipeline -run SmokeVerify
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

// A Run holds the state that the comparisons of one verification share: the temporary files, the progress, and how far
// each partition has been read.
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
	starts   map[int32]int64 // by partition: the log start offset, if records were deleted before being read
	origins  change.Origins
	rejected int64 // the number of records that could not be compared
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
		if r.worker.CountOffsets != nil {
			if r.progress.Total, err = r.worker.CountOffsets(ctx, p); err != nil {
				return err
			}
		}
		r.host.Report(r.progress)
		rejected, err := r.worker.Read(ctx, p, func(record *connect.SinkRecord) error {
			// This header marks a complete new read of the table, which makes the loss of earlier records harmless.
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

// Finish is the last CatchUp, after the tables have been read. It reads to the end twice. During the first pass,
// compaction may remove a key's record in favor of a newer record beyond that pass's end, and the key would seem to be
// missing.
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

// Unread returns a note for Comparison.Limits if some records of a topic could not be compared, or nil.
func (r *Run) Unread(topic string) []string {
	if r.topic(topic).rejected == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s of topic %s could not be read as a change of a row with a key",
		human.Count(r.topic(topic).rejected, "record", "records"), topic)}
}
