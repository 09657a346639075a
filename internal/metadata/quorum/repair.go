package quorum

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A controller stores most metadata twice, in the Raft log and in the metadata log, so a corrupt byte rarely has to
// cost any. If the metadata log is corrupt at offset 50, for example, it is truncated there and filled again from the
// Raft log. This file chooses and carries out such repairs before Open loads the files. dircheck.go finds the
// corruption, and salvage.go rebuilds the metadata from the intact parts. Only recoverCorrupt, which an operator must
// request, ever accepts a loss.

// A repair is the plan with which startup fixes corrupt metadata files. The action depends on which
// file is corrupt:
//
//	one slot of the state file   use the other slot, which has the same term and vote
//	the metadata log             truncate it and fill it again from the Raft log
//	the snapshot                 write it again from an older snapshot and the logs
//	the Raft log                 restart it after a new snapshot, if the two logs together
//	                             have every entry and all entries are committed
//	the whole state file         as for the Raft log, if this node is the only voter
//	anything else                refetch from the leader (refill.go); a sole voter fails to start
//
// The steps are ordered so that a crash leaves either the same corruption or a repaired state:
// quarantine the corrupt files, write the snapshot, write the state file, and only then remove
// files.
type repair struct {
	snapshot *salvaged // the snapshot to write
	state    *state    // the new content of the state file, which describes an empty Raft log
	restart  bool      // also quarantine the metadata log and older snapshots
}

// repairFiles checks the metadata directory for corruption and repairs it, unless Apache Kafka was
// the last to write to it.
func repairFiles(cfg *Config) (*dirCheck, error) {
	s, err := checkDir(cfg)
	if err != nil || s.kafka {
		return s, err
	}
	r, err := s.plan()
	if err != nil || len(s.findings) == 0 {
		return s, err
	}
	return s, s.apply(r)
}

// plan chooses how to repair the corrupt metadata files, without changing anything.
func (s *dirCheck) plan() (repair, error) {
	st := s.file.state
	if v := st.voters; len(v) == 1 && v[0].ID == s.cfg.NodeID && !s.sole(v) {
		return repair{}, fmt.Errorf("it belongs to directory.id %s, but meta.properties has %s: "+
			"move it back to the directory that it came from, or run `ottla storage recover --accept-loss` to "+
			"use it here, which loses nothing", v[0].DirectoryID, s.cfg.DirectoryID)
	}

	// With the state file and the Raft log intact, at most the snapshot must be written again. A corrupt metadata log
	// needs no plan, because apply truncates it.
	if !s.stateLost && !s.raftLost {
		if !s.snapshotLost {
			return repair{}, nil
		}
		if got, err := salvage(s.cfg, s.dir, st.snapshot.End); err != nil || got.id() == st.snapshot {
			return repair{snapshot: &got}, err
		}
	}

	// The Raft log has to start over. Rebuild as much as possible, and compare the result with the offset that is known
	// to have been durable.
	got, err := salvage(s.cfg, s.dir, noLimit)
	if err != nil {
		return repair{}, err
	}
	next := s.rebuiltState(&got)
	want, known := s.required()
	complete := known && got.end >= want && got.end > 0 && !st.refill.active()
	switch sole := s.sole(next.voters); {
	case sole && complete:
		// Use a new term, so that a learner cannot mistake the restart position for an entry in the
		// learner's own log.
		next.term = next.term + 1
		next.vote = 0
		next.restartAt(position{s.lastIndex() + 1, next.term}, got.id())
		return repair{snapshot: &got, state: &next}, nil
	case sole || len(next.voters) == 0 && s.stateLost:
		// Metadata is missing, and no other voter is known that could supply it.
		return repair{}, s.cannotRebuild(got.end)
	case complete && !s.stateLost && got.end == st.synced.end && st.commit == st.synced.last.index &&
		s.raft.newest.index <= st.commit:
		// With other voters, a snapshot may replace the log only if every entry is known to be committed. A leader
		// could still overwrite an uncommitted entry, but cannot take it out of a snapshot.
		next.restartAt(st.synced.last, got.id())
		return repair{snapshot: &got, state: &next}, nil
	}

	// Otherwise discard the logs and fetch them from the leader, in a new term (refill.go).
	next.term = next.term + 1
	next.vote = 0
	need := later(st.synced.last, s.raft.newest)
	if s.stateLost || !s.file.tracked || got.end > want {
		// The last durable entry is unknown, so only a later leader's log is certain to have all entries.
		need = position{term: next.term}
	}
	// If an earlier refill is unfinished, its restrictions continue to apply.
	next.refill = refill{
		since:      next.term,
		need:       later(need, st.refill.need),
		votesLost:  s.stateLost || st.refill.votesLost,
		quarantine: st.refill.quarantine,
	}
	next.restartAt(position{}, SnapshotID{})
	return repair{state: &next, restart: true}, nil
}

// lastIndex is the highest Raft index that any file mentions.
func (s *dirCheck) lastIndex() uint64 {
	st := &s.file.state
	return max(s.raft.newest.index, st.synced.last.index, st.commit, st.at.index)
}

// rebuiltState returns the term and the members for a rebuilt state file.
func (s *dirCheck) rebuiltState(got *salvaged) state {
	st := s.file.state
	if m := s.raft.members; m != nil && m.changed > st.changed && (s.stateLost || s.sole(st.voters)) {
		st.members = *m // a sole voter's entries are all committed
	}
	if !s.stateLost {
		return st
	}
	led, _ := readKafkaEpoch(s.cfg.FS, s.dir) // Kafka's epoch is another lower bound for the term, if it can be read
	st.term = max(st.term, s.raft.newest.term, uint64(max(led, got.img.Epoch(), s.cfg.Reached.Epoch, 0)))
	st.kraft = kraftVersion
	if got.end > 0 {
		st.kraft = got.kraft
	}
	self := (Voter{ID: s.cfg.NodeID, DirectoryID: s.cfg.DirectoryID})
	switch {
	case got.end > 0 && got.kraft == 0 && len(s.cfg.Voters) > 1:
		// A static quorum that was migrated from Apache Kafka. Only Raft entries list its voters.
	case got.end > 0 && got.kraft == 0: // taken over from Apache Kafka as a single voter
		st.members = members{voters: []Voter{self}}
	case len(got.voters) > 0 && got.end >= s.raft.newestEnd || len(st.voters) == 0:
		st.voters = got.voters
	}
	st.learners = slices.DeleteFunc(slices.Clone(st.learners), func(v Voter) bool {
		return find(st.voters, v.DirectoryID) >= 0
	})
	st.changed = 0 // later entries restore the full membership
	return st
}

// restartAt changes the state to describe an empty Raft log that follows a snapshot.
func (st *state) restartAt(at position, id SnapshotID) {
	st.commit = at.index
	st.trim = at
	st.at = at
	st.snapshot = id
	st.synced = synced{last: at, end: id.End}
	st.held = nil
}

// apply reports the corrupt files and carries out the repair.
func (s *dirCheck) apply(r repair) error {
	cfg := s.cfg
	q := newQuarantine(cfg.FS, s.dir, cfg.Now(), cfg.Log, cfg.Metrics)
	action := "rebuilding from the intact local files"
	refilling := r.state != nil && r.state.refill.active()
	if refilling {
		action = "refilling from the other controllers; until then this controller does not stand for election"
	}
	// Copy the corrupt bytes to the quarantine before any file is overwritten.
	for _, f := range s.findings {
		if err := q.report(f, action); err != nil {
			return err
		}
	}
	if v := r.snapshot; v != nil {
		voters := v.voters
		if r.state != nil {
			voters = r.state.voters
		}
		job := &snapshotJob{
			id:      v.id(),
			img:     v.img,
			members: members{voters: voters},
			epochs:  v.epochs,
			kraft:   v.kraft,
			last:    v.last,
			now:     cfg.Now().UnixMilli(),
		}
		if _, err := writeSnapshot(cfg.FS, s.dir, cfg.Codecs, job); err != nil {
			return err
		}
	}
	// Record where the old logs go, so that recoverCorrupt can use them if no leader ever refills this node. A repeated
	// refill keeps the first directory.
	if refilling && r.state.refill.quarantine == "" {
		r.state.refill.quarantine = q.name
	}
	if r.state != nil {
		if err := q.restartRaft(r.state); err != nil {
			return err
		}
	}
	if r.restart {
		cfg.Events.Record(metadataEvent(destructive.Corruption, "moved the logs to the quarantine; "+action))
		return q.takeLogs(r.state.snapshot)
	}
	return truncateAt(cfg.FS, s.dir, s.meta.damage)
}

// truncateAt truncates a log at its first corrupt position, starting with the newest segment.
func truncateAt(fsys vfs.FS, dir string, f *damage) error {
	if f == nil {
		return nil
	}
	list, err := fsys.ReadDir(dir)
	if err != nil {
		return err
	}
	// Names sort by base offset, so this selects all later segments and the indexes of the corrupt segment. The corrupt
	// segment itself is removed only if nothing in it is intact.
	stem := strings.TrimSuffix(f.file, ".log")
	for _, e := range slices.Backward(list) {
		name := join(dir, e.Name())
		if isSegmentFile(e.Name()) && name > stem && (name != f.file || f.pos == 0) {
			if err := fsys.Remove(name); err != nil {
				return err
			}
		}
	}
	if err := fsys.SyncDir(dir); err != nil || f.pos == 0 {
		return err
	}
	return truncateFile(fsys, f.file, f.pos)
}

// recoverCorrupt implements Recover for a metadata directory that cannot be loaded without a
// repair.
func (s *dirCheck) recoverCorrupt(self Voter, commit bool) (Recovered, error) {
	st := &s.file.state
	got, err := salvage(s.cfg, s.dir, noLimit)
	if err != nil {
		return Recovered{}, err
	}
	last := s.raft.newest
	if st.refill.quarantine != "" { // the quarantined files may have more entries than have been refetched so far
		dir := join(join(s.dir, quarantineDirName), st.refill.quarantine)
		old, err := salvage(s.cfg, dir, noLimit)
		if err != nil {
			return Recovered{}, err
		}
		if old.end > got.end {
			got = old
		}
	}
	if got.end == 0 {
		return Recovered{}, fmt.Errorf("%w: no metadata is left to recover: restore %s from a backup",
			ErrCorrupt, s.dir)
	}
	if got.end != s.raft.newestEnd || s.raft.gap {
		// The Raft index is unknown, so the operator must compare the surviving voters by metadata offset.
		last = position{term: uint64(got.img.Epoch())}
	}
	next := s.rebuiltState(&got)
	out := Recovered{Voters: next.voters, Epoch: epochOf(next.term), End: got.end, Entry: last.index, Term: last.term}
	if !commit {
		return out, nil
	}
	if i := slices.IndexFunc(next.voters, func(v Voter) bool { return v.ID == self.ID }); i >= 0 {
		self.Listener = next.voters[i].Listener
		self.Host = next.voters[i].Host
		self.Port = next.voters[i].Port
	}
	// Continue as the only voter, above every term and index that this node's files mention.
	next = state{term: max(next.term, uint64(got.img.Epoch())) + epochLeap, kraft: next.kraft}
	next.restartAt(position{max(s.lastIndex(), st.refill.need.index) + 1, next.term}, got.id())
	next.members = members{voters: []Voter{self}, changed: next.at.index}
	out.Epoch = epochOf(next.term)
	return out, s.apply(repair{snapshot: &got, state: &next, restart: true})
}
