package quorum

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// During a migration, Kafka's three controllers are replaced by Ottla one at a time. After the second replacement, the
// remaining Kafka controller can neither commit a record nor win an election unless the Ottla nodes take part in
// Kafka's Raft protocol. This file implements the follower's half of that protocol. Package migrate describes the whole
// migration.

// A Witness is an Ottla voter in a quorum that Apache Kafka leads (KIP-595). It stores the whole log, counts towards
// commits and grants votes, but never campaigns. It writes the same files as a Kafka voter, so Kafka can continue with
// them.
//
// The offset in a Fetch request acknowledges the log before it, to the leader of the request's epoch:
//
//	W1  The log is synced before each Fetch.
//	W2  An epoch and a vote are durable before they are used in a request or response.
//	W3  A Fetch reads its epoch after the log has grown, and a vote reads the log end and raises the
//	    epoch under the same lock. So either the vote considers the new records, or the old leader
//	    rejects the Fetch that would acknowledge them.
//
// The methods are safe for concurrent use.
type Witness struct {
	replica *Replica
	opened  loggedQuorum // the voters at the end of the log when it was opened
	end     model.Offset // the log end offset when the log was opened

	mu       sync.Mutex
	election election
	contact  time.Time // of the last successful Fetch; zero if the leader is known to be gone
}

// election is the content of Kafka's quorum-state file, in data version 0 or 1.
type election struct {
	Leader         model.NodeID `json:"leaderId"`
	Epoch          model.Epoch  `json:"leaderEpoch"`
	Voted          model.NodeID `json:"votedId"`
	VotedDirectory string       `json:"votedDirectoryId"`
	DataVersion    int          `json:"data_version"`
}

func newElection(epoch model.Epoch, leader model.NodeID) election {
	return election{
		Leader:         leader,
		Epoch:          epoch,
		Voted:          model.NoNode,
		VotedDirectory: model.ZeroUUID.String(),
		DataVersion:    1,
	}
}

// leaderSilence is how long after the last successful Fetch the leader counts as alive. A Fetch waits for new records
// for at most half of this time, so an idle leader still counts.
const leaderSilence = time.Second

// OpenWitness opens the metadata log of a Kafka voter. upstream returns the connection to the leader,
// which must take the epoch of its requests from the Witness; cfg.Upstream is not used.
func OpenWitness(cfg ReplicaConfig, upstream func(*Witness) Upstream) (*Witness, error) {
	dir := join(cfg.Dir, metadataDirName)
	// A Replica would silently drop a corrupt part of the log, which this voter has acknowledged.
	f, err := readKafkaLog(cfg.FS, dir, cfg.Codecs)
	if err != nil {
		return nil, fmt.Errorf("metadata log in %s: %w", dir, err)
	}
	w := &Witness{opened: f.loggedQuorum, end: f.end}
	if w.election, err = readElection(cfg.FS, dir, f.highestEpoch); err != nil {
		return nil, fmt.Errorf("metadata log in %s: %w", dir, err)
	}
	cfg.Upstream = syncingUpstream{upstream(w), w}
	if w.replica, err = OpenReplica(cfg); err != nil {
		return nil, err
	}
	return w, nil
}

// readElection reads quorum-state. least is the highest epoch known from the directory. If the file has a lower epoch,
// its leader and vote are outdated and are dropped.
func readElection(fsys vfs.FS, dir string, least model.Epoch) (election, error) {
	e := newElection(0, model.NoNode)
	text, err := vfs.ReadFile(fsys, join(dir, kafkaStateName), maxQuorumState)
	if err == nil {
		err = json.Unmarshal(text, &e)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return e, fmt.Errorf("%s: %w", kafkaStateName, err)
	}
	if e.Epoch < least {
		return newElection(least, model.NoNode), nil
	}
	e.DataVersion = 1
	return e, nil
}

// syncingUpstream is the Upstream of a Witness's Replica. A Replica never syncs its log, but a voter's Fetch tells the
// leader that all earlier records are durable.
type syncingUpstream struct {
	Upstream
	w *Witness
}

// Fetch syncs the log (W1), and then fetches.
func (a syncingUpstream) Fetch(
	ctx context.Context, from model.Offset, epoch model.Epoch, own History,
) (Fetched, error) {
	w := a.w
	log := w.replica.meta.log
	if err := whileFull(ctx, w.replica.cfg.Log, func() error { return log.Sync(ctx) }); err != nil {
		return Fetched{}, &finalError{err}
	}
	got, err := a.Upstream.Fetch(ctx, from, epoch, own)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.contact = time.Time{}
	if err == nil {
		w.contact = w.replica.cfg.Now()
	}
	return got, err
}

// Run follows the leader until ctx is done, as Replica.Run does.
func (w *Witness) Run(ctx context.Context) error { return w.replica.Run(ctx) }

// Close closes the files. Run must have returned.
func (w *Witness) Close() error { return w.replica.Close() }

// Voters returns the voters that the log lists, or nil at kraft.version 0.
func (w *Witness) Voters() []Voter {
	// The Replica starts at its snapshot, so its voters may be outdated until it has applied the log that was there at
	// startup.
	logged := w.opened
	if w.replica != nil && w.replica.meta.end() > w.end { // it is nil during OpenWitness
		logged = *w.replica.committedQuorum.Load()
	}
	if logged.kraft == 0 {
		return nil
	}
	return logged.voters
}

// Leader returns the current epoch and its leader, which is model.NoNode if it is unknown.
func (w *Witness) Leader() (model.NodeID, model.Epoch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.election.Leader, w.election.Epoch
}

// HasLeader reports whether a leader has served a Fetch recently.
func (w *Witness) HasLeader() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.hasLeaderLocked()
}

func (w *Witness) hasLeaderLocked() bool {
	return !w.contact.IsZero() && w.replica.cfg.Now().Sub(w.contact) < leaderSilence
}

// Learn records an epoch, and its leader unless that is model.NoNode. It ignores older epochs.
func (w *Witness) Learn(leader model.NodeID, epoch model.Epoch) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.learnLocked(leader, epoch)
}

func (w *Witness) learnLocked(leader model.NodeID, epoch model.Epoch) error {
	e := w.election
	if epoch < e.Epoch || epoch == e.Epoch && (leader == model.NoNode || e.Leader != model.NoNode) {
		return nil
	}
	// The vote need not be kept: no vote is granted in an epoch whose leader is known.
	return w.storeLocked(newElection(epoch, leader))
}

// storeLocked makes an election state durable, and then current (W2).
func (w *Witness) storeLocked(e election) error {
	text, err := json.Marshal(e)
	if err == nil {
		err = vfs.WriteFileSync(w.replica.cfg.FS, join(w.replica.dir, kafkaStateName), text, 0o644)
	}
	if err != nil {
		return fmt.Errorf("recording epoch %d: %w", e.Epoch, err)
	}
	if e.Epoch > w.election.Epoch {
		w.contact = time.Time{}
	}
	w.election = e
	return nil
}

// Resigned records that the leader of an epoch has resigned, so that pre-votes are granted at once.
func (w *Witness) Resigned(epoch model.Epoch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if epoch == w.election.Epoch {
		w.contact = time.Time{}
	}
}

// Candidacy is a request for a vote.
type Candidacy struct {
	Candidate model.NodeID
	Directory model.UUID // zero in a static quorum of Kafka 3
	Epoch     model.Epoch
	Log       SnapshotID // the end offset and last epoch of the candidate's log
	PreVote   bool       // KIP-996: the candidate only asks whether it could win the next epoch
}

// Vote reports whether the candidate gets this voter's vote.
func (w *Witness) Vote(c Candidacy) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// Adopt a higher epoch even if the vote is then denied.
	if err := w.learnLocked(model.NoNode, c.Epoch); err != nil || c.Epoch < w.election.Epoch {
		return false, err
	}
	own := w.logEnd()
	upToDate := c.Log.Epoch > own.Epoch || c.Log.Epoch == own.Epoch && c.Log.End >= own.End
	e := w.election
	switch {
	case c.PreVote:
		// A pre-vote binds this voter to nothing. Deny it while the leader is alive, so that a candidate with a bad
		// connection cannot force an election.
		return upToDate && !w.hasLeaderLocked(), nil
	case e.Leader != model.NoNode:
		return false, nil
	case e.Voted != model.NoNode:
		// There is one vote per epoch, but the same candidate may ask again.
		anyDirectory := e.VotedDirectory == model.ZeroUUID.String()
		return e.Voted == c.Candidate && (anyDirectory || e.VotedDirectory == c.Directory.String()), nil
	case !upToDate:
		return false, nil
	}
	e.Voted = c.Candidate
	e.VotedDirectory = c.Directory.String()
	err := w.storeLocked(e)
	return err == nil, err
}

// logEnd returns the end offset and the last epoch of the log. The Replica may append between the two
// reads, which can only overstate the log, and so deny a vote.
func (w *Witness) logEnd() SnapshotID {
	meta := w.replica.meta
	end := SnapshotID{End: meta.log.EndOffset()}
	end.Epoch, _ = meta.log.LatestEpoch()
	if snapshot, ok := meta.LatestSnapshot(); ok && snapshot.End >= end.End {
		return snapshot
	}
	return end
}
