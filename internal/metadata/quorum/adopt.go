package quorum

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/record"
)

// An operator stops Apache Kafka on a cluster's only controller and starts Ottla on the same directory. The directory
// has all topics and configs in its metadata log, but neither the Raft log nor the state file (state.go) that Ottla
// needs. Open then calls adopt to create them. The same happens whenever Kafka has run on the directory again.
//
// Kafka's log cannot be converted into a Raft log, but a Raft log may start after a snapshot. So
// the image at the end of Kafka's log becomes a snapshot, the state file records it, and an empty
// Raft log starts after it, in a term above every epoch that Kafka used:
//
//	Kafka's:  ├── log ─────────────────────────┤ end, epoch
//	          │                                ├── <end>-<epoch>.checkpoint
//	Raft's:                                    ├ entry i: (empty) ─▶ i+1, i+2, …
//	                                 later terms ▲
//
// The node may crash after any of these steps:
//
//	1  readKafkaLog reads everything and changes nothing. Unsupported clusters
//	   are rejected here.
//	2  If Kafka left a metadata transaction open, an abort record is appended,
//	   as Kafka's next controller would do. The log is synced.
//	3  The snapshot is written atomically. It is a valid Kafka snapshot.
//	4  The state file is written and synced. From here on the directory is
//	   Ottla's. A normal start follows, which makes the Raft log match the state
//	   and removes unused snapshots.
//
// A crash before step 4 leaves a directory that Kafka can still open and that step 1 reads again.
// Until then none of Kafka's data is removed or changed, except for bytes after the last complete
// batch, which Kafka would also truncate.
//
// The epochs show whether Kafka has led since Ottla last ran. At each start, Kafka leads in an epoch above every epoch
// in quorum-state and in the metadata log (invariant Q8 in quorum.go). The Raft log is then obsolete. If a power
// failure had removed records from the metadata log and Kafka continued without them, the records are lost, even though
// the Raft log has them.

// ErrUnsupported is returned when the metadata describes a cluster that this version cannot take
// over.
var ErrUnsupported = errors.New("the cluster cannot be taken over")

// adopt builds this node's state from the log that Apache Kafka left. It changes st only on
// success. found is true if a state file already existed.
func (q *Quorum) adopt(f *kafkaLog, st *state, found bool) error {
	cfg := &q.cfg
	voters, err := f.votersFor(Voter{ID: cfg.NodeID, DirectoryID: cfg.DirectoryID})
	if err != nil {
		return err
	}
	// Kafka cannot load a snapshot whose voter has no endpoint.
	readdress(voters, append([]Voter{cfg.Self}, cfg.Voters...))
	term := max(st.term, uint64(f.highestEpoch))
	if f.end == 0 { // formatted, never started
		st.term = term
		st.vote = 0
		return nil
	}
	if st.blank {
		return fmt.Errorf(
			"%w: a controller that joins an existing quorum needs an empty metadata.log.dir, but this one has a log up to offset %d",
			ErrUnsupported, f.end)
	}

	// Steps 2 and 3. A snapshot cannot hold an open transaction, so the abort comes first.
	log := q.meta.log
	if f.img.InTransaction() {
		if err := q.abortOpenTransaction(f); err != nil {
			return err
		}
	}
	if err := log.Sync(context.Background()); err != nil {
		return err
	}
	id := SnapshotID{f.end, f.epoch}
	if err := q.snapshotKafkaLog(f, id, voters); err != nil {
		return err
	}
	// Start above every index of an earlier Raft log, so that its entries cannot be mistaken for
	// entries after the snapshot.
	at := position{index: max(uint64(q.rlog.log.EndOffset()), st.commit, st.at.index) + 1, term: uint64(f.epoch)}
	next := state{
		term:     term,
		commit:   at.index,
		trim:     at,
		snapshot: id,
		at:       at,
		members:  members{voters: voters},
		kraft:    f.kraft,
	}
	if err := q.writer.file.write(&next, true); err != nil {
		return err
	}
	cfg.Log.Warn("took over the metadata log from Apache Kafka",
		"dir", q.dir, "offset", int64(f.end), "epoch", int32(f.epoch), "again", found)
	*st = next
	return nil
}

// snapshotKafkaLog writes the image as a snapshot, unless that snapshot already exists.
func (q *Quorum) snapshotKafkaLog(f *kafkaLog, id SnapshotID, voters []Voter) error {
	if _, err := q.cfg.FS.Stat(snapshotName(q.dir, id)); !errors.Is(err, fs.ErrNotExist) {
		return err // readKafkaLog has already validated an existing snapshot
	}
	_, err := writeSnapshot(q.cfg.FS, q.dir, q.cfg.Codecs, &snapshotJob{
		id:      id,
		img:     f.img,
		members: members{voters: voters},
		kraft:   f.kraft,
		last:    f.last,
		now:     q.cfg.Now().UnixMilli(),
	})
	return err
}

// abortOpenTransaction aborts the metadata transaction that is open at the end of the log.
func (q *Quorum) abortOpenTransaction(f *kafkaLog) error {
	w := newBatcher(q.cfg.Codecs, f.end, f.epoch, q.cfg.Now().UnixMilli())
	reason := "the controller was replaced"
	abort := record.NewAbortTransactionRecord()
	abort.Reason = &reason
	if err := w.add([]record.Metadata{abort}, f.img.Feature(feature.MetadataVersion)); err != nil {
		return err
	}
	if err := w.flush(); err != nil {
		return err
	}
	img, _, err := replayBatch(q.cfg.Codecs, f.img, batch.Batch(w.out))
	if err != nil {
		return err
	}
	if err := appendAll(q.meta.log, w.out, []int{len(w.out)}); err != nil {
		return fmt.Errorf("aborting a metadata transaction: %w", err)
	}
	f.img = img
	f.end = w.next
	f.last = w.now
	return nil
}

// kafkaLed reports whether Apache Kafka has led on this directory since Ottla last did:
// quorum-state has an epoch above the state file's term, or the metadata log has an epoch that the
// Raft log lacks.
func (q *Quorum) kafkaLed(st *state) bool {
	if len(st.voters) != 1 || len(st.learners) > 0 {
		return false // the log is replicated, so Kafka cannot have run on this directory alone
	}
	led, err := readKafkaEpoch(q.cfg.FS, q.dir)
	if err != nil {
		q.cfg.Log.Warn("cannot read Kafka's quorum-state file", "error", err)
		led = 0
	}
	// Ottla writes every record to the Raft log first. A metadata batch with an epoch above the Raft log's newest term
	// therefore comes from Kafka.
	written := epochOf(max(st.trim.term, st.at.term))
	if e, ok := q.rlog.log.LatestEpoch(); ok {
		written = max(written, e)
	}
	newest, ok := q.meta.log.LatestEpoch()
	return led > epochOf(st.term) || ok && newest > written
}
