package statetopic

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/human"
)

const (
	// markKey is the key of the record that reports a loss, and of the one that accepts it.
	markKey = "ottla-state-loss"
	// verifyInterval is how often a follower checks that the topic still has the records that it has read.
	verifyInterval = 10 * time.Second
	// recheckInterval takes its place while the follower has a problem.
	recheckInterval = 2 * time.Second
)

// A LostError means that the topic lacks records of the state.
type LostError struct {
	Topic string
	Err   error
}

func (e *LostError) Error() string {
	return fmt.Sprintf("topic %s was truncated or deleted: %v", e.Topic, e.Err)
}

func (e *LostError) Unwrap() error { return e.Err }

// IsLost reports whether err is a *LostError.
func IsLost(err error) bool { return errors.As(err, new(*LostError)) }

// A Gap means that a topic had lost records before it was read. What is left can be used, but may be incomplete.
type Gap struct {
	Topic string
	// Removed is the sum of the partitions' log start offsets.
	Removed int64
	// Witnessed is the cause that an instance has recorded, if one has seen a part of the state disappear.
	Witnessed string
}

// Problem describes the gap in the words of a LostError.
func (g *Gap) Problem() string {
	removal := fmt.Sprintf("retention or a DeleteRecords request has removed its first %s, "+
		"so the state that it holds may be incomplete", human.Count(g.Removed, "offset", "offsets"))
	lost := LostError{Topic: g.Topic, Err: errors.New(cmp.Or(g.Witnessed, removal))}
	return lost.Error()
}

// Remedy has the command that writes the record of Accept.
func (g *Gap) Remedy() string {
	return fmt.Sprintf("create again what is missing, and then accept the loss with "+
		"`echo %s=%d | ottla produce %s --separator = --partition 0`", markKey, g.Removed, g.Topic)
}

func (g *Gap) String() string { return g.Problem() + "; " + g.Remedy() }

// Accept returns the record after which readers no longer report the gap.
func (g *Gap) Accept() *kgo.Record { return mark(g.Topic, strconv.FormatInt(g.Removed, 10)) }

func mark(topic, value string) *kgo.Record {
	return &kgo.Record{Topic: topic, Key: []byte(markKey), Value: []byte(value)}
}

// IsMark reports whether a record is one of this package, which the state's owner skips. It is not withheld from the
// owner, because Connect's workers of all versions must agree on the offset of the last record.
func IsMark(r *kgo.Record) bool { return string(r.Key) == markKey }

// MarkLoss records a loss in its topic, which must exist, for the readers that start later. It is for a service that
// continues with what is left.
func MarkLoss(ctx context.Context, connect Connect, lost *LostError) error {
	cause, err := json.Marshal(lost.Err.Error()) // Java's Connect parses every value of its config topic
	if err != nil {
		return err
	}
	return Append(ctx, connect, mark(lost.Topic, string(cause)))
}

// Marks is what the records that report or accept a loss amount to. The zero value is that of a topic without any. It
// is not safe for concurrent use.
type Marks struct {
	witnessed string
	accepted  int64 // a value of Gap.Removed
}

// Apply applies the next committed record of the topic.
func (m *Marks) Apply(r *kgo.Record) {
	if !IsMark(r) {
		return
	}
	var value any
	_ = json.Unmarshal(r.Value, &value) // an invalid value is skipped below
	switch value := value.(type) {
	case float64:
		*m = Marks{accepted: int64(value)}
	case string:
		m.witnessed = value
	}
}

// Gap returns the loss that has not been accepted, or nil. removed is the sum of the log start offsets.
func (m *Marks) Gap(topic string, removed int64) *Gap {
	if m.witnessed == "" && removed <= m.accepted {
		return nil
	}
	return &Gap{Topic: topic, Removed: removed, Witnessed: m.witnessed}
}

// A recordKey is what compaction compares.
type recordKey struct {
	partition int32
	key       string
}

// evidence is what a follower needs to recognize removed records.
type evidence struct {
	marks Marks
	// live has the offset of each record that compaction must keep.
	live map[recordKey]int64
	// unread is the number of offsets that had been removed at the start. It is valid once verified is set.
	unread   int64
	verified bool
	// last and marked are as in witness.
	last   map[int32]lastRecord
	marked int64
}

func (e *evidence) apply(r *kgo.Record) {
	e.marks.Apply(r)
	e.last[r.Partition] = lastRecord{Offset: r.Offset, Epoch: r.LeaderEpoch, Timestamp: r.Timestamp.UnixMilli()}
	if IsMark(r) {
		e.marked = r.Timestamp.UnixMilli()
	}
	key := recordKey{partition: r.Partition, key: string(r.Key)}
	if r.Key != nil && len(r.Value) > 0 {
		e.live[key] = r.Offset
	} else {
		delete(e.live, key)
	}
}

// compare returns an error if a partition starts after a live record.
func (e *evidence) compare(starts map[int32]kadm.ListedOffset) error {
	if !e.verified {
		e.verified = true
		for _, start := range starts {
			e.unread += start.Offset
		}
	}
	oldest := map[int32]int64{}
	for key, offset := range e.live {
		if offset >= starts[key.partition].Offset {
			continue
		}
		if known, found := oldest[key.partition]; !found || offset < known {
			oldest[key.partition] = offset
		}
	}
	if len(oldest) == 0 {
		return nil
	}
	partition := slices.Min(slices.Collect(maps.Keys(oldest)))
	return fmt.Errorf("partition %d: retention or a DeleteRecords request has removed offsets %d to %d",
		partition, oldest[partition], starts[partition].Offset-1)
}

// Verify is Sync for committed records, and also stops the follower if a record that the state rests on has been
// removed. The follower is past such records, and so does not miss them. It also calls Verify by itself.
func (f *Follower) Verify(ctx context.Context) error {
	starts, err := f.list(ctx, kadm.NewClient(f.syncing).ListStartOffsets)
	if err != nil {
		return f.explain(err)
	}
	// It is no loss if later records have replaced the removed ones, so those must be applied first.
	if err := f.Sync(ctx, fetch.ReadCommitted); err != nil {
		return err
	}
	f.mu.Lock()
	removal := f.evidence.compare(starts)
	f.mu.Unlock()
	if removal != nil {
		f.cancel(&LostError{Topic: f.cfg.Topic, Err: removal})
		<-f.done
	}
	return f.Err()
}

// Gap returns what the topic had lost before it was read, or nil. It is valid once Verify has succeeded. The follower
// also logs it.
func (f *Follower) Gap() *Gap {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.evidence.marks.Gap(f.cfg.Topic, f.evidence.unread)
}

// logGap logs the result of Gap, once.
func (f *Follower) logGap() {
	gap := f.Gap()
	if gap == nil {
		return
	}
	if logged := f.loggedGap.Swap(gap); logged == nil || *logged != *gap {
		f.log.Warn("a service's topic has lost records", "topic", f.cfg.Topic, "error", gap.String())
	}
}

// watch calls inspect until ctx ends.
func (f *Follower) watch(ctx context.Context) {
	for round := range retry.Every(verifyInterval).Loop(ctx) {
		if f.inspect(ctx) == nil { // handle logs that the topic cannot be read
			f.logGap()
		}
		if problem := f.Problem(); problem != nil && !errclass.Denied(problem) { // the brokers log each denial
			round.SetPause(recheckInterval)
		}
	}
}
