package quorum

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// Raft requires a vote or an entry to be on disk before the voter tells another node about it. If the loop goroutine
// (loop.go) waited for each sync, a disk that takes 10 ms would keep it from sending heartbeats and handling requests
// for that long. The loop instead submits jobs to the writer goroutine. Raft attaches to each write the messages that
// depend on it, and the writer sends them after the sync.
//
// The order of the writes to the state file (state.go) and the logs is chosen so that a crash between any two of them
// is safe. The numbered invariants are in quorum.go.

// A job is a unit of work for the writer. Jobs run in submission order.
type job struct {
	// append is raft's MsgStorageAppend: entries, term, vote, commit, snapshot.
	append *pb.Message
	// snapshot is a locally written snapshot to record in the state file.
	snapshot *snapshotJob
	// kafka is the new content of Kafka's quorum-state file.
	kafka *kafkaState
	// members is a membership change to persist, with its Raft entry marked as committed, before
	// the change takes effect. done is closed once the change is durable.
	members *members
	done    chan struct{}
	// refill is the new state to persist for a member that is refetching lost entries (refill.go).
	refill *refill
	// held is what the other members are known to have stored (rollback.go).
	held *[]holding
}

// writer is the goroutine that writes Raft's state to disk. Jobs that queue up during a sync are
// written with a single sync (group commit).
type writer struct {
	fs     vfs.FS
	dir    string
	rlog   *raftLog
	meta   *MetadataLog
	file   *stateFile
	st     state // the current or pending content of file
	send   func(*pb.Message)
	inbox  *inbox
	self   uint64
	keep   uint64 // Config.KeepEntries
	log    *slog.Logger
	events *destructive.Recorder
	now    func() time.Time
	// inherited is the last entry that has been in the Raft log since Open (tail.go).
	inherited uint64
	// onInstall runs on the loop goroutine after both logs have been reset to a received snapshot.
	onInstall func(SnapshotID, position, members)
	// onSnapshotRecorded runs on the loop goroutine after a local snapshot is recorded in the state file.
	onSnapshotRecorded func(SnapshotID)
	// onFull runs on the loop goroutine each time an append fails because the disk is full.
	onFull func()

	ready wakeup.Signal
	mu    sync.Mutex
	jobs  []job
}

func (w *writer) submit(j job) {
	w.mu.Lock()
	w.jobs = append(w.jobs, j)
	w.mu.Unlock()
	w.ready.Raise()
}

func (w *writer) take() []job {
	w.mu.Lock()
	defer w.mu.Unlock()
	jobs := w.jobs
	w.jobs = nil
	return jobs
}

// stateSyncDelay is how long a write of the state file stays unsynced. For that long, corruption of the newest
// entries looks like a torn write after a power failure.
const stateSyncDelay = time.Second

// run processes jobs until ctx is done. It then finishes the jobs already submitted, but does not
// wait for disk space.
func (w *writer) run(ctx context.Context) error {
	var syncDue <-chan time.Time
	for {
		if err := w.do(ctx, w.take()); err != nil {
			return err
		}
		if w.file.unsynced && syncDue == nil {
			syncDue = time.After(stateSyncDelay)
		}
		select {
		case <-w.ready:
		case <-syncDue:
			syncDue = nil
			if err := w.file.sync(); err != nil {
				return err
			}
		case <-ctx.Done():
			return w.do(ctx, w.take())
		}
	}
}

// do runs a list of jobs. Consecutive Raft appends are written as one group.
func (w *writer) do(ctx context.Context, jobs []job) error {
	var group []*pb.Message
	for _, j := range jobs {
		if j.append != nil {
			group = append(group, j.append)
			continue
		}
		// Any other job may depend on the appends before it, so they are written first.
		if err := w.writeGroup(ctx, group); err != nil {
			return err
		}
		group = group[:0]
		if err := w.doSingle(j); err != nil {
			return err
		}
	}
	return w.writeGroup(ctx, group)
}

// doSingle runs a job that is not a Raft append.
func (w *writer) doSingle(j job) error {
	if j.kafka != nil {
		if uint64(j.kafka.epoch) > w.st.term {
			// The state file lacks this term. A higher epoch in quorum-state would make the next start conclude that
			// Apache Kafka had been the leader.
			return nil
		}
		// Raft's safety does not depend on this file, so a failure does not stop the quorum.
		if err := j.kafka.write(w.fs, w.dir); err != nil {
			w.log.Warn("cannot write Kafka's quorum-state file", "error", err)
		}
		return nil
	}
	if j.held != nil {
		w.st.held = *j.held
		return w.file.write(&w.st, false)
	}
	if j.refill != nil {
		w.st.refill = *j.refill
		if w.st.term < j.refill.since {
			w.st.term = j.refill.since
			w.st.vote = 0
		}
		return w.file.write(&w.st, true)
	}
	if j.members != nil {
		w.st.members = *j.members
		w.st.blank = false
		w.st.commit = max(w.st.commit, j.members.changed)
		if err := w.file.write(&w.st, true); err != nil {
			return err
		}
		close(j.done)
		return nil
	}
	if err := w.recordSnapshot(j.snapshot); err != nil {
		return err
	}
	// The snapshot replaces corrupt data. Trim the whole log before it, so that readers get the snapshot instead.
	if j.snapshot.replace && j.snapshot.id == w.st.snapshot {
		if err := w.meta.log.AdvanceStart(j.snapshot.id.End); err != nil {
			return fmt.Errorf("trimming the metadata log to offset %d: %w", j.snapshot.id.End, err)
		}
	}
	w.inbox.post(func() { w.onSnapshotRecorded(j.snapshot.id) })
	return nil
}

// writeGroup writes a group of MsgStorageAppend messages and then delivers their responses.
func (w *writer) writeGroup(ctx context.Context, msgs []*pb.Message) error {
	if len(msgs) == 0 {
		return nil
	}
	var entries []*pb.Entry
	// Write the newest term and vote first, so that the log never has an entry from a term that the state file lacks
	// (invariant Q1).
	term := w.st.term
	vote := w.st.vote
	commit := w.st.commit
	for _, m := range msgs {
		if m.Term != nil || m.Vote != nil || m.Commit != nil {
			term = m.GetTerm()
			vote = m.GetVote()
			commit = m.GetCommit()
		}
	}
	if term != w.st.term || vote != w.st.vote {
		w.st.term = term
		w.st.vote = vote
		if err := w.file.write(&w.st, true); err != nil {
			return err
		}
	}

	// Collect consecutive entries into one append with one sync. A snapshot resets the log, so it is installed after
	// the entries of earlier messages and before the entries of its own message.
	var events []func()
	before := w.st.synced
	for _, m := range msgs {
		if s := m.GetSnapshot(); !raft.IsEmptySnap(s) {
			if err := w.append(ctx, entries); err != nil {
				return err
			}
			entries = nil
			event, err := w.install(s)
			if err != nil {
				return err
			}
			events = append(events, event)
		}
		if len(m.GetEntries()) == 0 {
			continue
		}
		// These entries overwrite some of the collected entries, so they need a separate append.
		if n := len(entries); n > 0 && entries[n-1].GetIndex()+1 != m.GetEntries()[0].GetIndex() {
			if err := w.append(ctx, entries); err != nil {
				return err
			}
			entries = nil
		}
		entries = append(entries, m.GetEntries()...)
	}
	if err := w.append(ctx, entries); err != nil {
		return err
	}

	// Write the commit index last. It may cover the new entries, whose indexes held conflicting entries until now. It
	// needs no sync, because Raft establishes a lost commit index again.
	if commit > w.st.commit || w.st.synced != before {
		w.st.commit = max(w.st.commit, commit)
		if err := w.file.write(&w.st, false); err != nil {
			return err
		}
	}

	// The votes and entries are durable, so they may be acknowledged.
	var local []*pb.Message
	for _, m := range msgs {
		for _, r := range m.GetResponses() {
			if r.GetTo() == w.self {
				local = append(local, r)
			} else {
				w.send(r)
			}
		}
	}
	if len(local) > 0 || len(events) > 0 {
		w.inbox.fromWriter(local, events...)
	}
	return nil
}

// append writes entries. While the disk is full it waits for free space: no request completes in
// that time, but nothing is lost.
func (w *writer) append(ctx context.Context, entries []*pb.Entry) error {
	if len(entries) == 0 {
		return nil
	}
	// If the append truncates the log, lower the recorded durable position first. Otherwise a crash after the
	// truncation would look like a loss of durable entries.
	if keep := entries[0].GetIndex() - 1; keep < w.st.synced.last.index {
		term, err := w.rlog.Term(keep)
		if err != nil {
			return err
		}
		w.setTailAside(keep)
		w.st.synced = synced{last: position{keep, term}, end: model.NoOffset}
		if err := w.file.write(&w.st, true); err != nil {
			return err
		}
	}
	err := whileFull(ctx, w.log, func() error {
		err := w.rlog.append(entries)
		if errors.Is(err, storage.ErrFull) {
			w.inbox.post(w.onFull)
		}
		return err
	})
	if err != nil {
		return err
	}
	last := entries[len(entries)-1]
	w.st.synced.last = position{last.GetIndex(), last.GetTerm()}
	for _, e := range slices.Backward(entries) {
		if data, _, _ := readEntry(e); len(data) > 0 { // apply reports an invalid entry
			w.st.synced.end, _ = endOf(data)
			break
		}
	}
	return nil
}

// whileFull retries f while the disk is full.
func whileFull(ctx context.Context, log *slog.Logger, f func() error) (err error) {
	for range retry.Doubling(50*time.Millisecond, 2*time.Second).Loop(ctx) {
		if err = f(); !errors.Is(err, storage.ErrFull) {
			break
		}
		log.Error("cannot write metadata; waiting for free disk space", "error", err)
	}
	return err
}

// recordSnapshot records a locally written snapshot in the state file, then deletes the oldest entries of the Raft and
// metadata logs and removes obsolete snapshots (invariant Q7).
func (w *writer) recordSnapshot(j *snapshotJob) error {
	if j.at.index <= w.st.at.index {
		return nil
	}
	before := w.st.snapshot
	trim := w.st.trim
	// Keep some entries before the snapshot, so that a slightly lagging voter does not have to download it.
	if j.at.index > w.keep {
		p := position{index: j.at.index - w.keep}
		term, err := w.rlog.Term(p.index)
		if err == nil && p.index > trim.index {
			p.term = term
			trim = p
		}
	}
	w.st.snapshot = j.id
	w.st.at = j.at
	w.st.trim = trim
	if err := w.file.write(&w.st, true); err != nil {
		return err
	}
	w.rlog.setSnapshot(j.id, j.at, &j.members)
	w.meta.setSnapshot(j.id)
	if err := w.rlog.trimTo(trim); err != nil {
		return err
	}
	if before == j.id {
		return nil // same file; only the membership is new
	}
	// Keep the metadata log from the previous snapshot on, so that an observer that is reading that
	// range can continue.
	if err := w.meta.log.AdvanceStart(before.End); err != nil {
		return fmt.Errorf("trimming the metadata log to offset %d: %w", before.End, err)
	}
	return cleanSnapshots(w.fs, w.dir, before, j.id)
}

// install resets the state and both logs to a received snapshot. It returns an event to run on the
// loop goroutine.
func (w *writer) install(s *pb.Snapshot) (func(), error) {
	id, m, err := parseOffer(s.GetData())
	if err != nil {
		return nil, err
	}
	at := position{s.GetMetadata().GetIndex(), s.GetMetadata().GetTerm()}
	w.setTailAside(w.st.commit)
	w.st.snapshot = id
	w.st.at = at
	w.st.trim = at
	w.st.commit = max(w.st.commit, at.index)
	w.st.synced = synced{last: at, end: id.End}
	w.st.members = m
	w.st.blank = false
	// The state file goes first. After a crash, Open resets both logs to match it.
	if err := w.file.write(&w.st, true); err != nil {
		return nil, err
	}
	if err := w.rlog.reset(at); err != nil {
		return nil, err
	}
	if err := w.meta.log.TruncateAll(id.End); err != nil {
		return nil, fmt.Errorf("emptying the metadata log at offset %d: %w", id.End, err)
	}
	w.rlog.setSnapshot(id, at, &m)
	w.meta.setSnapshot(id)
	return func() { w.onInstall(id, at, m) }, nil
}

// kafkaStateName is the file in which Kafka stores its epoch and vote.
const kafkaStateName = "quorum-state"

// kafkaState is Kafka's quorum-state file, data version 1. It is written for Kafka's tools and for
// a migration back to Kafka, which starts at a higher epoch. Ottla keeps its own state elsewhere
// (state.go), and reads this file only to detect that Kafka has led.
type kafkaState struct {
	leader model.NodeID
	epoch  model.Epoch
}

func (k *kafkaState) json() []byte {
	return fmt.Appendf(nil, `{"leaderId":%d,"leaderEpoch":%d,"votedId":-1,"votedDirectoryId":%q,"data_version":1}`,
		k.leader, k.epoch, model.ZeroUUID.String())
}

// write atomically replaces and syncs the file. Otherwise a power failure could leave it empty, and
// Kafka would not start.
func (k *kafkaState) write(fsys vfs.FS, dir string) error {
	return vfs.WriteFileSync(fsys, join(dir, kafkaStateName), k.json(), 0o644)
}
