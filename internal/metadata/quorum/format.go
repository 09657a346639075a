package quorum

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file has the operations that commands run on the metadata directory of a stopped controller. Format prepares a
// new directory for `ottla storage format`. Check predicts whether the controller would start. Recover is the last
// resort behind `ottla storage recover`: if two of three controllers have lost their disks, the survivor can never win
// an election, and so cannot remove the lost voters either. Recover rewrites its state file to make it the only voter.

// Format initializes an existing metadata.log.dir that has no metadata. It writes the same file as
// Kafka 4.4's storage tool: a snapshot at offset 0 with the cluster's initial feature levels,
// voters and users. voters is empty for a controller that joins an existing quorum or takes its
// voters from the configuration.
func Format(
	fsys vfs.FS, metaDir string, voters []Voter, levels []feature.Level, users []*record.UserScramCredentialRecord,
	now int64,
) error {
	dir, err := createLogDir(fsys, metaDir, voters)
	if err != nil {
		return err
	}

	// A snapshot is written from an image, so apply the initial records to an empty image first.
	var recs []record.Metadata
	for _, l := range levels {
		r := record.NewFeatureLevelRecord()
		r.Name = l.Name
		r.FeatureLevel = l.Level
		recs = append(recs, r)
	}
	for _, u := range users {
		recs = append(recs, u)
	}
	img, _, err := image.Empty().Apply(0, 0, recs)
	if err != nil {
		return err
	}
	job := &snapshotJob{img: img, members: members{voters: voters}, now: now}
	// At kraft.version 0 the snapshot gets no Voters record.
	if len(voters) > 0 {
		job.kraft = kraftVersion
	}
	_, err = writeSnapshot(fsys, dir, batch.NewCodecs(), job)
	return err
}

// epochLeap is how many epochs a recovery skips. It is more than the lost voters can have reached on their own, so a
// broker that sees both quorums follows the recovered quorum.
const epochLeap = 1000

// Recovered describes the metadata that Recover found and continues with.
type Recovered struct {
	Voters []Voter // before the recovery
	Epoch  model.Epoch
	End    model.Offset // metadata log end offset once the Raft log is applied
	Entry  uint64       // index of the last Raft entry
	Term   uint64       // term of the last Raft entry
}

// Recover makes a controller the only voter of a quorum that has permanently lost its majority.
// Every entry in its Raft log is treated as committed. Entries that only the lost voters had are
// lost, so run it on the survivor whose last entry has the highest term, and then the highest
// index. If commit is false, nothing is changed.
//
// The lost voters must never run again with their old directories: they could form a majority of
// the old quorum.
func Recover(fsys vfs.FS, metaDir string, self Voter, commit bool) (out Recovered, err error) {
	cfg := Config{FS: fsys, Dir: metaDir, NodeID: self.ID, DirectoryID: self.DirectoryID}
	cfg.defaults()
	// A directory that cannot be loaded as it is goes through a rebuild from its intact parts.
	s, err := checkForRecovery(&cfg)
	if err == nil && s != nil {
		out, err = s.recoverCorrupt(self, commit)
	}
	if err != nil {
		return out, fmt.Errorf("metadata log in %s: %w", join(metaDir, metadataDirName), err)
	}
	if s != nil {
		return out, nil
	}

	// The files are intact, so only the state file has to change.
	q, st, err := reopen(cfg)
	defer func() {
		if err = errors.Join(err, q.closeFiles()); err != nil {
			err = fmt.Errorf("metadata log in %s: %w", q.dir, err)
		}
	}()
	if err != nil {
		return out, err
	}
	file := q.writer.file
	self.Listener = q.self.Listener
	self.Host = q.self.Host
	self.Port = q.self.Port
	out = Recovered{
		Voters: st.voters,
		Epoch:  epochOf(st.term),
		End:    max(q.core.end, q.endAt(q.rlog.last)),
		Entry:  q.rlog.last,
	}
	if out.Term, err = q.rlog.Term(q.rlog.last); err != nil || !commit {
		return out, err
	}
	// Record the new membership as if the last entry had set it. Applying the rest of the log then skips all its
	// membership changes, which could otherwise bring the lost voters back.
	st.members = members{voters: []Voter{self}, changed: q.rlog.last}
	st.term = st.term + epochLeap
	st.vote = 0
	st.commit = q.rlog.last
	st.blank = false
	out.Epoch = epochOf(st.term)
	return out, file.write(&st, true)
}

// checkForRecovery checks a metadata directory for corruption. It returns the findings if the
// directory cannot be loaded without a repair, and nil otherwise.
func checkForRecovery(cfg *Config) (*dirCheck, error) {
	has, err := HasState(cfg.FS, cfg.Dir)
	if err != nil {
		return nil, err
	}
	if !has {
		if log, err := HasLog(cfg.FS, cfg.Dir); err != nil || !log {
			return nil, cmp.Or(err,
				fmt.Errorf("%s: %w: no controller has used this directory", stateName, fs.ErrNotExist))
		}
		return &dirCheck{cfg: cfg, dir: join(cfg.Dir, metadataDirName), stateLost: true}, nil
	}
	s, err := checkDir(cfg)
	if err != nil {
		return nil, err
	}
	if _, err := s.plan(); err != nil || s.kafka || len(s.findings) > 0 || s.file.refill.active() {
		return s, nil
	}
	return nil, nil
}

// ErrRepairable is returned by Check for a corrupt state file or snapshot that the next startup
// will repair.
var ErrRepairable = errors.New("corrupt metadata file")

// Check returns the error that would keep a controller from starting on its metadata.log.dir, or
// nil. Like a start, it repairs some problems, so fsys should be an overlay that keeps writes from
// reaching the disk.
func Check(fsys vfs.FS, metaDir string, self Voter) error {
	if has, err := HasState(fsys, metaDir); err != nil || !has {
		return err // Apache Kafka's log, or a broker's copy, which can be fetched again
	}
	cfg := Config{FS: fsys, Dir: metaDir, NodeID: self.ID, DirectoryID: self.DirectoryID, Join: true}
	cfg.defaults()
	s, err := repairFiles(&cfg)
	if err != nil {
		return err
	}
	q, st, err := reopen(cfg)
	if err != nil && q.meta != nil && q.kafkaLed(&st) { // Apache Kafka's log takes precedence
		err = Examine(fsys, metaDir, q.cfg.Codecs, self)
	}
	_ = q.closeFiles() // the error matters only if the changes are to be kept
	for _, f := range s.findings {
		if err == nil && (f.kind == stateKind || f.kind == snapshotKind) { // storage.Checker reports corruption in the Raft and metadata logs
			err = fmt.Errorf("%w: %s", ErrRepairable, f)
		}
	}
	return err
}

// reopen loads a member's state as Open does, without joining the quorum. The caller must close the
// Quorum's files, even after an error.
func reopen(cfg Config) (*Quorum, state, error) {
	cfg.defaults()
	q := &Quorum{cfg: cfg, dir: join(cfg.Dir, metadataDirName)}
	file, st, _, err := openState(cfg.FS, q.dir)
	if err != nil {
		return q, st, err
	}
	q.writer = &writer{fs: cfg.FS, dir: q.dir, file: file}
	if err := q.openLogs(join(q.dir, raftDirName)); err != nil {
		return q, st, err
	}
	if err := q.findSelf(&st.members); err != nil {
		return q, st, err
	}
	return q, st, q.load(&st)
}

// createLogDir returns the new directory of the metadata log. It rejects invalid voters and an existing log before it
// changes anything.
func createLogDir(fsys vfs.FS, metaDir string, voters []Voter) (string, error) {
	if err := checkVoters(voters); err != nil {
		return "", err
	}
	if has, err := HasLog(fsys, metaDir); err != nil || has {
		return "", errors.Join(err, fmt.Errorf("%s already has a metadata log", metaDir))
	}
	dir := join(metaDir, metadataDirName)
	if err := fsys.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	return dir, fsys.SyncDir(metaDir)
}
