package quorum

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Apache Kafka's controllers and Ottla's speak different Raft protocols, so at one point of a migration all voters must
// switch together. This is the hand-over. Say three voters have stopped with logs that end at offsets 100, 100 and 98
// of one epoch. A voter with the most up-to-date log writes all 100 records as a snapshot, every voter replaces its own
// log with that snapshot, and the new quorum starts from identical state. The way back to Kafka works alike.
//
// This file has only the file operations. Package migrate decides which voter does which step, and package node calls
// both.

// HandoverDir returns the directory in which a metadata.log.dir keeps the state of a migration.
func HandoverDir(metaDir string) string { return join(join(metaDir, metadataDirName), handoverDirName) }

const handoverDirName = "migration"

// ClosedLog is the log of a voter that is not running, including the records that may be uncommitted.
type ClosedLog struct {
	// Term and Index are the end of the log. Among the logs of one quorum, the log with the highest Term, and then the
	// highest Index, has every committed record.
	Term, Index uint64
	Epoch       model.Epoch // the highest epoch that the voter has seen
	KRaft       int16
	Voters      []Voter // only their IDs in a Kafka log at kraft.version 0
	Image       *image.Image

	end  SnapshotID
	last int64 // timestamp of the last batch, ms
}

// ReadKafkaLog reads a metadata log that was written by Apache Kafka or by a Witness, an Ottla voter in Kafka's quorum.
// It changes nothing. The error wraps ErrUnsupported if the cluster uses something that Ottla lacks.
func ReadKafkaLog(fsys vfs.FS, metaDir string, codecs *batch.Codecs) (*ClosedLog, error) {
	dir := join(metaDir, metadataDirName)
	f, err := readKafkaLog(fsys, dir, codecs)
	if err != nil {
		return nil, fmt.Errorf("metadata log in %s: %w", dir, err)
	}
	if f.kraft == 0 && len(f.voters) == 0 { // the last LeaderChange record is older than the snapshot
		f.voters = readCurrentVoters(fsys, dir)
	}
	return &ClosedLog{
		Term:   uint64(f.epoch),
		Index:  uint64(f.end),
		Epoch:  f.highestEpoch,
		KRaft:  f.kraft,
		Voters: f.voters,
		Image:  f.img,
		end:    SnapshotID{f.end, f.epoch},
		last:   f.last,
	}, nil
}

// readCurrentVoters returns the voters in a quorum-state file of data version 0, or nil.
func readCurrentVoters(fsys vfs.FS, dir string) (voters []Voter) {
	var s struct {
		CurrentVoters []struct {
			ID model.NodeID `json:"voterId"`
		} `json:"currentVoters"`
	}
	text, _ := vfs.ReadFile(fsys, join(dir, kafkaStateName), maxQuorumState) // readKafkaLog has validated it
	_ = json.Unmarshal(text, &s)
	for _, v := range s.CurrentVoters {
		voters = append(voters, Voter{ID: v.ID})
	}
	return voters
}

// ReadOttlaLog reads the logs of an Ottla voter that was closed by Quorum.Close.
func ReadOttlaLog(fsys vfs.FS, metaDir string, self Voter, codecs *batch.Codecs) (log *ClosedLog, err error) {
	q, st, err := reopen(Config{
		FS:          fsys,
		Dir:         metaDir,
		NodeID:      self.ID,
		DirectoryID: self.DirectoryID,
		Join:        true,
		Codecs:      codecs,
	})
	defer func() {
		if err = errors.Join(err, q.closeFiles()); err != nil {
			err = fmt.Errorf("metadata log in %s: %w", q.dir, err)
		}
	}()
	if err != nil {
		return nil, err
	}
	log = &ClosedLog{
		Term:   st.synced.last.term,
		Index:  st.synced.last.index,
		Epoch:  epochOf(st.term),
		KRaft:  st.kraft,
		Voters: q.core.voters,
		Image:  q.core.img,
		end:    SnapshotID{q.core.end, q.core.img.Epoch()},
		last:   q.core.last,
	}
	// Include the entries that this voter has not applied. The leader may have committed them, and responded to a
	// client, before this voter heard of the commit.
	for index := q.core.applied.index + 1; index <= q.rlog.last; index++ {
		entries, err := q.rlog.Entries(index, index+1, math.MaxUint64)
		if err != nil {
			return nil, err
		}
		data, _, err := readEntry(entries[0])
		if err != nil {
			return nil, err
		}
		if err := eachBatch(data, func(b batch.Batch) error { return log.apply(codecs, b) }); err != nil {
			return nil, err
		}
	}
	return log, nil
}

// apply extends the log by a batch, unless it already has it.
func (l *ClosedLog) apply(codecs *batch.Codecs, b batch.Batch) error {
	if b.NextOffset() <= l.end.End {
		return nil
	}
	img, _, err := replayBatch(codecs, l.Image, b)
	if err != nil {
		return err
	}
	l.Image = img
	l.end = SnapshotID{b.NextOffset(), b.LeaderEpoch()}
	l.last = b.MaxTimestamp()
	return nil
}

// WriteSnapshot writes the whole log as a snapshot into HandoverDir, which must exist. A metadata
// transaction that is open at the end of the log is aborted in the new epoch, as the next leader would do.
func (l *ClosedLog) WriteSnapshot(
	fsys vfs.FS, metaDir string, voters []Voter, newEpoch model.Epoch, codecs *batch.Codecs, now int64,
) (SnapshotID, error) {
	job := &snapshotJob{
		id:      l.end,
		img:     l.Image,
		members: members{voters: voters},
		kraft:   l.KRaft,
		last:    l.last,
		now:     now,
	}
	if l.Image.InTransaction() {
		abort := []record.Metadata{record.NewAbortTransactionRecord()}
		img, _, err := l.Image.Apply(l.end.End, newEpoch, abort)
		if err != nil {
			return job.id, err
		}
		job.img = img
		job.id = SnapshotID{l.end.End + 1, newEpoch}
	}
	_, err := writeSnapshot(fsys, HandoverDir(metaDir), codecs, job)
	return job.id, err
}

// OpenHandoverSnapshot opens a snapshot in HandoverDir.
func OpenHandoverSnapshot(fsys vfs.FS, metaDir string, id SnapshotID) (vfs.File, error) {
	return fsys.Open(snapshotName(HandoverDir(metaDir), id))
}

// ReceiveHandoverSnapshot validates another voter's snapshot, and stores it durably in HandoverDir.
func ReceiveHandoverSnapshot(fsys vfs.FS, metaDir string, id SnapshotID, from io.Reader, codecs *batch.Codecs) error {
	_, _, err := receiveSnapshot(fsys, HandoverDir(metaDir), codecs, id, from)
	return err
}

// Handover is the state from which all voters continue.
type Handover struct {
	Snapshot SnapshotID // a file in HandoverDir
	Epoch    model.Epoch
	KRaft    int16
	Voters   []Voter
	ToKafka  bool // the result is the log of a Witness, not of an Ottla voter
}

// Install replaces a voter's logs with the snapshot of a hand-over. If a crash interrupts Install, the caller must
// repeat it before the directory is used. Install must never be repeated after the voter has run, because the voter
// would forget its votes (invariant Q2 in quorum.go).
func (h Handover) Install(fsys vfs.FS, metaDir string, codecs *batch.Codecs) error {
	dir := join(metaDir, metadataDirName)
	// Open the snapshot before anything is removed. It is copied rather than moved, because a repeated Install and the
	// other voters may still need it.
	source, err := OpenHandoverSnapshot(fsys, metaDir, h.Snapshot)
	if err != nil {
		return err
	}
	defer source.Close()
	if err := removeLogs(fsys, dir); err != nil {
		return err
	}
	if _, _, err := receiveSnapshot(
		fsys, dir, codecs, h.Snapshot, io.NewSectionReader(source, 0, math.MaxInt64),
	); err != nil {
		return err
	}
	epoch := kafkaState{leader: model.NoNode, epoch: h.Epoch}
	if err := epoch.write(fsys, dir); err != nil {
		return err
	}
	if err := cleanSnapshots(fsys, HandoverDir(metaDir), h.Snapshot); err != nil || h.ToKafka {
		return err
	}
	// The files so far are all that Kafka needs. An Ottla voter also needs a state file, in which the snapshot stands
	// for the first Raft entry.
	at := position{index: 1, term: uint64(h.Snapshot.Epoch)}
	return replaceState(fsys, dir, &state{
		term:     uint64(h.Epoch),
		commit:   at.index,
		trim:     at,
		snapshot: h.Snapshot,
		at:       at,
		members:  members{voters: h.Voters},
		kraft:    h.KRaft,
	})
}

// removeLogs removes the metadata log, its snapshots, the Raft log and the election state.
func removeLogs(fsys vfs.FS, dir string) error {
	names, err := vfs.Names(fsys, dir)
	if err != nil {
		return err
	}
	keep := []string{handoverDirName, format.QuarantineDir, format.TopicIDName}
	for _, name := range names {
		if slices.Contains(keep, name) {
			continue
		}
		if err := fsys.RemoveAll(join(dir, name)); err != nil {
			return err
		}
	}
	return fsys.SyncDir(dir)
}

// OttlaLedLast reports whether a metadata.log.dir holds the current state of an Ottla voter. If Apache
// Kafka has used the directory since Ottla did (invariant Q8), it removes Ottla's obsolete files.
func OttlaLedLast(fsys vfs.FS, metaDir string) (bool, error) {
	cfg := Config{FS: fsys, Dir: metaDir}
	cfg.defaults()
	s, err := checkDir(&cfg)
	if err != nil || !s.kafka {
		return err == nil, err
	}
	// Remove the state file last. After a crash, a Raft log without a state file would be taken for a corrupt Ottla
	// voter.
	for _, name := range []string{raftDirName, stateName} {
		if err := fsys.RemoveAll(join(s.dir, name)); err != nil {
			return false, err
		}
		if err := fsys.SyncDir(s.dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
	}
	return false, nil
}
