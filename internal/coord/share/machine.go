// Package share implements the share coordinator (KIP-932): the durable record of which records a
// share group has finished with. It is the pure state machine behind __share_group_state, run by
// internal/coord, and its records and error codes are those of Apache Kafka 4.4.
//
// A share-partition is one topic partition as consumed by one share group. Its State is a start
// offset and the ranges of records after it that have been delivered before. The group coordinator
// initializes and deletes that state, and the partition's leader reads and writes it. The state
// epoch fences writers that read before an initialization, and the leader epoch fences former leaders.
// The leader epoch also shows which offsets an unclean election has reused (diverge.go).
//
// The log is not compacted. It holds snapshots and updates, and everything before the oldest
// current snapshot is pruned.
//
// A Machine is not safe for concurrent use; its Shard owns it.
package share

import (
	"cmp"
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
)

// Config is the static configuration of a Machine.
type Config struct {
	UpdatesPerSnapshot int           // share.coordinator.snapshot.update.records.per.snapshot
	ColdInterval       time.Duration // share.coordinator.cold.partition.snapshot.interval.ms
	PruneInterval      time.Duration // share.coordinator.state.topic.prune.interval.ms
}

// Prune is the effect that deletes the log's records below Before. It must wait until the high
// watermark has reached Needs, because the snapshots that replace them may not be committed yet.
type Prune struct{ Before, Needs model.Offset }

// Machine is the state of one partition of __share_group_state.
type Machine struct {
	cfg    Config
	states map[Key]*entry
	end    model.Offset // offset after the last replayed record
	pruned model.Offset // Before of the last Prune
}

// entry is the hard state of one share-partition.
type entry struct {
	State
	snapshotEpoch    int32
	snapshotAt       model.Offset // offset of the latest snapshot
	updates          int          // number of updates since then
	created, written int64        // timestamps of the snapshot
	epochUnknown     bool         // LeaderEpoch is placeholderEpoch
	history          []EpochStart // the latest epochs of the log that the state refers to; see knowsHistory
}

// Two leader epochs in a snapshot have a special meaning.
const (
	// placeholderEpoch is what Kafka stores when it initializes a state, whatever the partition's leader epoch is.
	placeholderEpoch = 0
	// firstEpoch therefore stands for a leader epoch that really is 0. Those coordinators take it as
	// a state that no leader has read.
	firstEpoch = model.NoEpoch
)

// Key types of the records, and names of the timers.
const (
	snapshotType = 0
	updateType   = 1

	coldTimer  = "cold"
	pruneTimer = "prune"
)

// New returns an empty state machine.
func New(cfg Config) *Machine { return &Machine{cfg: cfg, states: make(map[Key]*entry)} }

// Replay implements coord.Machine.
func (m *Machine) Replay(offset model.Offset, _ int64, _ model.Producer, r coord.Record) {
	m.end = offset + 1
	var k record.ShareStateKey
	if len(r.Key) < 2 || k.Read(r.Key[2:], 0) != nil || r.Value != nil && len(r.Value) < 2 {
		return
	}
	key := Key{Group: k.GroupID, Topic: k.TopicID, Partition: k.Partition}
	switch keyType := binary.BigEndian.Uint16(r.Key); {
	case keyType == snapshotType && r.Value == nil:
		delete(m.states, key)
	case keyType == snapshotType:
		v := record.NewShareSnapshotValue()
		if v.Read(r.Value[2:], int16(binary.BigEndian.Uint16(r.Value))) != nil {
			return
		}
		tags := storedTags(r.Value, snapshotPrefix, len(v.StateBatches))
		e := &entry{
			State:         State{StateEpoch: v.StateEpoch, Start: model.NoOffset},
			snapshotEpoch: v.SnapshotEpoch,
			snapshotAt:    offset,
			created:       v.CreateTimestamp,
			written:       v.WriteTimestamp,
			epochUnknown:  v.LeaderEpoch == placeholderEpoch,
			history:       historyOf(tags).Epochs,
		}
		e.apply(State{
			LeaderEpoch: model.Epoch(v.LeaderEpoch),
			Start:       model.Offset(v.StartOffset),
			Complete:    v.DeliveryCompleteCount,
			Ranges:      rangesOf(v.StateBatches),
			Outcomes:    outcomesOf(tags),
		})
		m.states[key] = e
	case keyType == updateType && r.Value != nil:
		// If the update's snapshot has been pruned, a later snapshot or a tombstone supersedes both.
		e := m.states[key]
		v := record.NewShareUpdateValue()
		if e == nil || v.Read(r.Value[2:], int16(binary.BigEndian.Uint16(r.Value))) != nil {
			return
		}
		e.apply(State{
			LeaderEpoch: model.Epoch(v.LeaderEpoch),
			Start:       model.Offset(v.StartOffset),
			Complete:    v.DeliveryCompleteCount,
			Ranges:      rangesOf(v.StateBatches),
			Outcomes:    outcomesOf(storedTags(r.Value, updatePrefix, len(v.StateBatches))),
		})
		e.epochUnknown = e.epochUnknown && e.LeaderEpoch == placeholderEpoch
		e.updates++
	}
}

// EndTxn implements coord.Machine. The log has no transactions.
func (m *Machine) EndTxn(model.Producer, bool) {}

// Loaded implements coord.Machine. It starts the timers, and deletes the state of topics that were
// deleted while no coordinator was loaded.
func (m *Machine) Loaded(env coord.Env) coord.Result {
	r := m.dropDeleted(env.Image)
	r.Timers = []coord.Timer{
		{Key: coldTimer, At: env.Now.Add(m.cfg.ColdInterval)}, {Key: pruneTimer, At: env.Now.Add(m.cfg.PruneInterval)},
	}
	return r
}

// Changed implements coord.Machine. It deletes the state of deleted topics, once they cannot come back.
func (m *Machine) Changed(env coord.Env, d *image.Delta) coord.Result {
	if trash.Changed(d) {
		return m.dropDeleted(env.Image)
	}
	for _, t := range d.Topics {
		if t.Deleted {
			return m.dropDeleted(env.Image)
		}
	}
	return coord.Result{}
}

func (m *Machine) dropDeleted(img *image.Image) coord.Result {
	r := coord.Result{Divisible: true}
	for _, key := range m.keys() {
		if trash.Gone(img, key.Topic) {
			r.Records = append(r.Records, coord.Record{Key: key.encode(snapshotType)})
		}
	}
	return r
}

// keys returns the share-partitions in the order of their snapshots.
func (m *Machine) keys() []Key {
	return slices.SortedFunc(maps.Keys(m.states), func(a, b Key) int {
		return cmp.Compare(m.states[a].snapshotAt, m.states[b].snapshotAt)
	})
}

// Timeout implements coord.Machine. One timer prunes the log, and the other rewrites old snapshots,
// so that an idle share-partition does not prevent pruning.
func (m *Machine) Timeout(env coord.Env, timer string) coord.Result {
	keys := m.keys()
	needed := m.end
	if len(keys) > 0 {
		needed = m.states[keys[0]].snapshotAt
	}
	if timer == pruneTimer {
		r := coord.Result{Timers: []coord.Timer{{Key: timer, At: env.Now.Add(m.cfg.PruneInterval)}}}
		if needed > m.pruned {
			m.pruned = needed
			r.Effects = []any{Prune{Before: needed, Needs: m.end}}
		}
		return r
	}
	r := coord.Result{Divisible: true, Timers: []coord.Timer{{Key: timer, At: env.Now.Add(m.cfg.ColdInterval)}}}
	if int(m.end-needed) == len(keys) {
		return r // the log has nothing but current snapshots
	}
	now := env.Now.UnixMilli()
	for _, key := range keys {
		if e := m.states[key]; now-e.written >= m.cfg.ColdInterval.Milliseconds() || e.written > now {
			r.Records = append(r.Records, e.snapshot(key, e.State, e.created, now))
		}
	}
	return r
}

// Handle implements coord.Machine. req is a *Request, and the response a *Response.
func (m *Machine) Handle(env coord.Env, _ coord.Token, req kmsg.Request, _ coord.Client) coord.Result {
	ask := req.(*Request)
	resp := &Response{}
	r := coord.Result{About: ask.Of.String(), Response: resp, Rejectable: true}
	e := m.states[ask.Of]
	now := env.Now.UnixMilli()
	if resp.Err, resp.Message = ask.check(e, env.Image); resp.Err != nil {
		return r
	}
	switch ask.Op {
	case Initialize:
		r.Records = initialize(ask, e, env)
	case Read:
		resp.State = m.read(&r, ask, e, now).clone()
	case Write:
		to := ask.State
		to.LeaderEpoch = e.LeaderEpoch
		if to.Start < e.Start { // -1, or a write that its own retry has overtaken
			to.Start = e.Start
			to.Complete = e.Complete
		} else if to.Start == e.Start {
			to.Complete = max(to.Complete, e.Complete)
		}
		r.Records = m.change(ask.Of, e, to, now)
	case Delete:
		if e != nil {
			r.Records = []coord.Record{{Key: ask.Of.encode(snapshotType)}}
		}
	case Summarize:
		resp.State = State{Start: model.NoOffset, Complete: -1}
		if e != nil {
			resp.State = e.State
			if at, diverges := e.divergence(ask.Log); diverges {
				resp.State = e.Below(at)
			}
			ranges := resp.Ranges
			resp.Ranges = nil
			if ask.WithDetail {
				// A snapshot would compact the ranges at any time, and a copy of the state must stay equal to it.
				resp.Ranges = slices.Clone(compacted(ranges))
			}
		}
	}
	return r
}

// read returns the state for a leader. For a new leader epoch it adds the record that fences earlier
// leaders, and that discards the state of records that the leader's log does not have.
func (m *Machine) read(r *coord.Result, ask *Request, e *entry, now int64) State {
	sameEpoch := ask.LeaderEpoch == e.LeaderEpoch
	if len(ask.Log.Epochs) == 0 { // a leader in its partition's first epoch, or one of Apache Kafka
		if !sameEpoch {
			fence := State{LeaderEpoch: ask.LeaderEpoch, Start: e.Start, Complete: e.Complete}
			r.Records = m.change(ask.Of, e, fence, now)
		}
		return e.State
	}
	if sameEpoch && e.knowsHistory() {
		return e.State
	}
	kept := e.State
	if at, diverges := e.divergence(ask.Log); diverges {
		kept = e.Below(at)
		r.Effects = []any{Rewind{Of: ask.Of, LeaderEpoch: e.LeaderEpoch, From: e.extent(), To: at}}
	}
	kept.LeaderEpoch = ask.LeaderEpoch

	// An update can neither remove ranges nor hold a history.
	next := *e
	next.history = ask.Log.latest()
	r.Records = []coord.Record{next.snapshot(ask.Of, kept, now, now)}
	return kept
}

// check returns the error of a request, with a message if the error's own is not specific enough.
func (r *Request) check(e *entry, img *image.Image) (_ *kerr.Error, message string) {
	uses := r.Op == Read || r.Op == Write
	writes := r.Op == Write || r.Op == Initialize
	switch {
	case r.Of.Partition < 0:
		return kerr.InvalidRequest, "The partition id cannot be a negative number."
	case uses && r.LeaderEpoch < 0:
		return kerr.InvalidRequest, "The leader epoch cannot be a negative number."
	case writes && r.StateEpoch < 0:
		return kerr.InvalidRequest, "The state epoch cannot be a negative number."
	case e == nil && r.Op == Read:
		return kerr.InvalidRequest, "Read operation on uninitialized share partition not allowed."
	case e == nil && r.Op == Write:
		return kerr.InvalidRequest, "Write operation on uninitialized share partition not allowed."
	case uses && r.LeaderEpoch < e.LeaderEpoch:
		return kerr.FencedLeaderEpoch, ""
	case e != nil && writes && r.StateEpoch < e.StateEpoch:
		return kerr.FencedStateEpoch, ""
	case r.Op == Delete && trash.Kept(img, r.Of.Topic): // a deleted group's state must not come back with the topic
		return nil, ""
	}
	if t, ok := img.TopicByID(r.Of.Topic); !ok || int(r.Of.Partition) >= t.NumPartitions() {
		return kerr.UnknownTopicOrPartition, ""
	}
	return nil, ""
}

// initialize returns the record of a new state. Its start offset refers to the log of the partition's
// current leader epoch.
func initialize(ask *Request, e *entry, env coord.Env) []coord.Record {
	t, _ := env.Image.TopicByID(ask.Of.Topic)
	p, _ := t.Partition(ask.Of.Partition)
	s := State{StateEpoch: ask.StateEpoch, LeaderEpoch: p.LeaderEpoch, Start: ask.Start}
	before := &entry{snapshotEpoch: -1}
	if ask.Start == model.NoOffset {
		s.Complete = -1
	} else {
		s.Ranges = ask.Ranges
		s.Outcomes = ask.Outcomes
		gaps := gap.OfPartition(env.Image, model.TopicPartition{Topic: t.Name, Partition: ask.Of.Partition})
		s.Complete = int32(min(s.Finished(s.Start, s.extent(), gaps), math.MaxInt32))
	}
	if e != nil {
		if ask.IfAbsent || ask.Start == model.NoOffset && ask.StateEpoch == e.StateEpoch {
			return nil // a delayed duplicate must not discard the progress made since the original
		}
		before.snapshotEpoch = e.snapshotEpoch
	}
	now := env.Now.UnixMilli()
	return []coord.Record{before.snapshot(ask.Of, s, now, now)}
}

// change returns the record that applies a change to e: an update, or a snapshot if one is due.
func (m *Machine) change(key Key, e *entry, to State, now int64) []coord.Record {
	if e.updates >= m.cfg.UpdatesPerSnapshot {
		next := e.clone()
		next.apply(to)
		return []coord.Record{e.snapshot(key, next, now, now)}
	}
	v := record.ShareUpdateValue{
		SnapshotEpoch:         e.snapshotEpoch,
		LeaderEpoch:           int32(to.LeaderEpoch),
		StartOffset:           int64(to.Start),
		DeliveryCompleteCount: to.Complete,
		StateBatches:          batchesOf(merge(nil, to.Ranges, to.Start)),
	}
	value := v.Append(make([]byte, 2, 128), 0)
	value = appendTag(value, updatePrefix, len(v.StateBatches), ottlatag.ShareOutcomes, to.Outcomes.encode())
	return []coord.Record{{Key: key.encode(updateType), Value: value}}
}

// snapshot returns the record that replaces the entry's state with s.
func (e *entry) snapshot(key Key, s State, created, written int64) coord.Record {
	if s.LeaderEpoch == 0 && !e.epochUnknown {
		s.LeaderEpoch = firstEpoch
	}
	v := record.ShareSnapshotValue{
		SnapshotEpoch:         e.snapshotEpoch + 1,
		StateEpoch:            s.StateEpoch,
		LeaderEpoch:           int32(s.LeaderEpoch),
		StartOffset:           int64(s.Start),
		DeliveryCompleteCount: s.Complete,
		CreateTimestamp:       created,
		WriteTimestamp:        written,
		StateBatches:          batchesOf(compacted(s.Ranges)),
	}
	value := v.Append([]byte{0, 0}, 0)
	history := History{Epochs: e.history, End: model.NoOffset}
	value = appendTag(value, snapshotPrefix, len(v.StateBatches), ottlatag.ShareHistory, history.encode())
	value = appendTag(value, snapshotPrefix, len(v.StateBatches), ottlatag.ShareOutcomes, s.Outcomes.encode())
	return coord.Record{Key: key.encode(snapshotType), Value: value}
}

func (k Key) encode(keyType byte) []byte {
	b := append(make([]byte, 0, len(k.Group)+24), 0, keyType)
	return (&record.ShareStateKey{GroupID: k.Group, TopicID: k.Topic, Partition: k.Partition}).Append(b, 0)
}
