package quorum

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A controller starts and finds that its Raft log is unreadable after entry 90. If a crash interrupted the write of
// entry 91, the entry was never acknowledged and can be dropped. If entries up to 100 had been synced, the node has
// lost data that the quorum relies on. The log alone cannot tell the two cases apart, so this file compares it with
// other evidence: the durable position in the state file, the metadata log, and Config.Reached, which the node stores
// outside this directory.
//
// scan.go reads the files, and repair.go acts on the findings.

// The kinds of files, as they appear in logs and in the label of the corruption metric.
const (
	stateKind    = "quorum_state"
	raftKind     = "raft_log"
	metadataKind = "metadata_log"
	snapshotKind = "snapshot"
)

// A corruptFile describes corruption in one kind of metadata file.
type corruptFile struct {
	kind string
	damage
}

func (f corruptFile) String() string {
	if f.file == "" {
		return f.why.Error()
	}
	return fmt.Sprintf("%s at byte %d: %v", f.file, f.pos, f.why)
}

// A dirCheck is the result of checking a controller's files against each other and against the
// durable positions in the state file. The check modifies nothing.
type dirCheck struct {
	cfg *Config
	dir string // path of __cluster_metadata-0

	file stateRead
	raft raftScan
	meta metaScan

	findings []corruptFile
	// These flags mark the lost files that prevent a normal load.
	stateLost, raftLost, snapshotLost bool
	// kafka is set if Apache Kafka wrote the metadata log last, so that it must be adopted.
	kafka bool
}

// addFinding records the damage f. If f is nil, because data is missing rather than invalid, the formatted message
// describes the finding.
func (s *dirCheck) addFinding(kind string, f *damage, format string, args ...any) {
	if f == nil {
		f = &damage{why: fmt.Errorf(format, args...)}
	}
	s.findings = append(s.findings, corruptFile{kind, *f})
}

// checkDir checks a controller's metadata directory. Corruption is reported in the findings, not as an error.
func checkDir(cfg *Config) (s *dirCheck, err error) {
	s = &dirCheck{cfg: cfg, dir: join(cfg.Dir, metadataDirName)}
	// Without Raft state the directory is Apache Kafka's or new. Open treats both alike.
	if has, err := HasState(cfg.FS, cfg.Dir); err != nil || !has {
		s.kafka = true
		return s, err
	}
	if err := s.readState(); err != nil {
		return nil, err
	}
	st := &s.file.state
	known := st
	if s.stateLost {
		known = nil
	}
	if s.raft, err = scanRaftFiles(cfg.FS, s.dir, cfg.Codecs, known); err != nil {
		return nil, err
	}

	// The Raft log must have every entry from the trim point to the last durable entry. Damage after that entry is a
	// torn write.
	durable := max(st.commit, st.synced.last.index)
	s.raftLost = !s.stateLost && durable > st.trim.index && (s.raft.first > st.trim.index+1 || s.raft.last < durable)
	if err := s.readMetadata(); err != nil || s.kafka {
		return s, err
	}
	// A record reaches the metadata log only after its Raft entry is synced, so a longer metadata log also proves a
	// loss.
	s.raftLost = s.raftLost || !s.stateLost && s.meta.end > max(s.raft.end, st.snapshot.End)
	if s.raftLost || s.stateLost && s.raft.damage != nil {
		s.addFinding(raftKind, s.raft.damage,
			"the Raft log has entries %d to %d, but %d to %d and metadata offset %d were durable",
			s.raft.first, s.raft.last, st.trim.index+1, durable, s.meta.end)
	}
	if st.snapshot.End > 0 && !s.stateLost {
		f, err := checkSnapshot(cfg.FS, snapshotName(s.dir, st.snapshot), cfg.Codecs)
		if err != nil {
			return nil, err
		}
		s.snapshotLost = f != nil
		if f != nil {
			s.addFinding(snapshotKind, f, "")
		}
	}

	// A directory that was replaced by an older copy is consistent in itself, and only cfg.Reached reveals it. A
	// shorter log is legitimate during a refill or a join, and in a later term, as after `ottla storage recover`.
	if end := max(
		s.raft.newestEnd, s.meta.end, st.snapshot.End, st.synced.end,
	); !s.stateLost && !st.refill.active() && len(st.voters) > 0 &&
		end < cfg.Reached.End && (st.term <= uint64(cfg.Reached.Epoch) || end == 0 && s.sole(st.voters)) {
		s.stateLost = true // the state file is as outdated as the logs
		s.addFinding(stateKind, nil,
			"%s ends at offset %d, but had reached offset %d: it was replaced by an older copy",
			s.dir, end, cfg.Reached.End)
	}
	return s, nil
}

// sole reports whether this node is the only voter.
func (s *dirCheck) sole(voters []Voter) bool {
	return len(voters) == 1 && voters[0].DirectoryID == s.cfg.DirectoryID
}

// readState reads the state file, and records a finding if the file is missing or one of its two slots is invalid.
func (s *dirCheck) readState() error {
	name := join(s.dir, stateName)
	f, err := s.cfg.FS.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		s.stateLost = true
		s.addFinding(stateKind, nil, "%s is missing", name)
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if s.file, err = readState(f); err != nil {
		return err
	}
	// After the very first write, the second slot is still empty, which is no corruption.
	if r := &s.file; !r.found || r.bad != nil && r.seq > 1 {
		// A state file without a trailer has the newest vote in only one slot, so that vote may be lost.
		s.stateLost = !r.tracked
		s.addFinding(stateKind, &damage{file: name, why: r.bad}, "")
	}
	return nil
}

// readMetadata scans the metadata log, and decides whether Apache Kafka has led since (invariant
// Q8).
func (s *dirCheck) readMetadata() (err error) {
	st := &s.file.state
	// written is the highest term in which Ottla can have written records. If the Raft log is damaged, the current term
	// is the only safe bound.
	written := max(st.trim.term, st.at.term, st.synced.last.term, s.raft.newest.term)
	if s.raftLost || s.raft.damage != nil {
		written = st.term
	}
	// newer counts the batches of a later epoch than written. No checksum covers the epoch, so a single such batch may
	// be a corrupt byte. It counts as Kafka's only if it looks like the start of a new leader: a control batch after
	// all of Ottla's records (appended).
	newer := 0
	appended := false
	s.meta, err = scanMetaFiles(s.cfg.FS, s.dir, func(b batch.Batch) error {
		if s.stateLost {
			return nil
		}
		epoch, has := s.raft.epochAt(b.BaseOffset())
		if int64(b.LeaderEpoch()) > int64(written) {
			newer++
			appended = !has && b.Control() && b.BaseOffset() >= max(s.raft.newestEnd, st.snapshot.End, st.synced.end)
		}
		if has && b.BaseOffset() >= st.snapshot.End && epoch != b.LeaderEpoch() ||
			int64(b.LeaderEpoch()) > int64(st.term) {
			return fmt.Errorf("offset %d cannot have epoch %d", b.BaseOffset(), b.LeaderEpoch())
		}
		return nil
	})
	if err != nil {
		return err
	}
	led, _ := readKafkaEpoch(s.cfg.FS, s.dir) // kafkaLed reports any read error
	if !s.stateLost && len(st.voters) == 1 && len(st.learners) == 0 &&
		(uint64(led) > st.term || newer > 1 || appended) {
		s.kafka = true
		return nil
	}
	// Appends to the metadata log do not wait for a sync, so a torn or missing end is normal after a crash. Only a
	// clean stop records where the log must end.
	if f := s.meta.damage; f != nil && !f.torn || max(s.meta.end, st.snapshot.End) < st.synced.closed {
		s.addFinding(metadataKind, f, "the metadata log ends at offset %d, but was closed at %d",
			s.meta.end, st.synced.closed)
	}
	return nil
}

// required returns the metadata log offset after the last entry that was ever durable on this node.
// known is false if the remaining files cannot establish that offset.
func (s *dirCheck) required() (end model.Offset, known bool) {
	st := &s.file.state
	r := &s.raft
	end = max(r.newestEnd, st.snapshot.End, st.synced.end)
	if s.stateLost || st.term <= uint64(s.cfg.Reached.Epoch) {
		end = max(end, s.cfg.Reached.End)
	}
	switch {
	case s.stateLost:
		// Only the Raft log shows how far it went. Its end can be trusted if any damage is a torn write or is followed
		// by valid entries.
		return end, !r.gap && (r.damage == nil || r.damage.torn || r.newest.index > r.last)
	case s.file.tracked && st.synced.end != model.NoOffset:
		return end, true
	}
	// The state file does not record the offset, so the Raft log must be intact or readable at the commit index.
	return end, !s.raftLost || !r.gap && r.newest.index >= st.commit
}

// cannotRebuild returns the error for a controller that has lost metadata and cannot restore it
// from any other source.
func (s *dirCheck) cannotRebuild(have model.Offset) error {
	var found []string
	for _, f := range s.findings {
		found = append(found, f.String())
	}
	want := "an unknown offset"
	if end, known := s.required(); known && end > 0 {
		want = fmt.Sprint("offset ", end)
	}
	others := ""
	if s.stateLost { // the voters may be unknown
		others = ". If other controllers of this cluster have the metadata, " +
			"empty this node's metadata.log.dir instead, so that it joins them as a new voter" +
			checkReplicasFirst
	}
	return fmt.Errorf("%w: %s. The intact files reach offset %d, the metadata had reached %s, "+
		"and no other controller is known to have it. Nothing was changed. "+
		"Restore %s from a backup that is up to date, or run `ottla storage recover --accept-loss` to continue with "+
		"the intact part; partitions that it lacks are then renamed to -stray%s",
		ErrCorrupt, strings.Join(found, "; "), have, want, s.dir, others)
}

// checkKafkaLog rejects a metadata log that has no state file and is shorter than it once was.
func checkKafkaLog(cfg *Config, f *kafkaLog) error {
	if f.end >= cfg.Reached.End || f.end > 0 && f.highestEpoch > cfg.Reached.Epoch {
		return nil
	}
	return fmt.Errorf(
		"%w: the metadata log ends at offset %d, but had reached offset %d, and %s and the Raft log are missing",
		ErrCorrupt, f.end, cfg.Reached.End, stateName)
}

// verifyKafkaLog implements Verify for a metadata log that is treated as written by Apache Kafka.
func verifyKafkaLog(cfg *Config, dir string) error {
	f, err := readKafkaLog(cfg.FS, dir, cfg.Codecs)
	if err == nil {
		err = checkKafkaLog(cfg, f)
	}
	if !errors.Is(err, ErrCorrupt) && !errors.Is(err, ErrUnknownLog) && !errors.Is(err, batch.ErrCorrupt) {
		return nil // other errors are not corruption; Examine or Open reports them
	}
	return fmt.Errorf("%w. Nothing was changed. Restore the directory from a backup that is up to date, "+
		"or run `ottla storage recover --accept-loss` to continue with the intact part", err)
}

// Verify returns the error that Open would return because of corrupt or outdated files, without
// changing anything. It uses the fields FS, Dir, NodeID, DirectoryID, Voters and Reached of cfg.
func Verify(cfg Config) error {
	cfg.defaults()
	s, err := checkDir(&cfg)
	switch {
	case err != nil:
	case !s.kafka:
		_, err = s.plan()
	default:
		err = verifyKafkaLog(&cfg, s.dir)
	}
	if err != nil {
		return fmt.Errorf("metadata log in %s: %w", join(cfg.Dir, metadataDirName), err)
	}
	return nil
}

// HasState reports whether a quorum member has used the metadata.log.dir dir: it has a state file
// or Raft entries, even corrupt ones. If so, Open needs no initial voters.
func HasState(fsys vfs.FS, dir string) (bool, error) {
	dir = join(dir, metadataDirName)
	f, err := fsys.Open(join(dir, stateName))
	if err == nil {
		defer f.Close()
		var r stateRead
		if r, err = readState(f); err == nil && (r.found || !errors.Is(r.bad, errNeverWritten)) {
			return true, nil
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	names, _, err := segments(fsys, join(dir, raftDirName))
	for _, name := range names {
		if info, err := fsys.Stat(name); err != nil || info.Size() > 0 {
			return err == nil, err
		}
	}
	return false, err
}

// compare orders two log positions by Raft's up-to-date rule: by term, then by index.
func (p position) compare(o position) int {
	return cmp.Or(cmp.Compare(p.term, o.term), cmp.Compare(p.index, o.index))
}

func later(a, b position) position {
	if a.compare(b) < 0 {
		return b
	}
	return a
}
