package migrate

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
)

// Apache Kafka and Ottla replicate metadata with different Raft protocols. If some voters started Ottla's quorum while
// others could still commit in Kafka's, the cluster would have two histories. In a hand-over, all voters therefore
// switch together:
//
//  1. Each voter seals its log: it leaves the old quorum and durably records where its log ends.
//  2. When all voters are sealed, the voter with the most up-to-date log writes that log as a snapshot, and records a
//     Decision.
//  3. The other voters copy the snapshot and the Decision.
//  4. Each voter replaces its log with the snapshot, and joins the new quorum.
//
// There is no coordinator. Each controller polls the others for their Reports, calls NextMove and performs the move
// (package node), so it continues in the same way after a crash. The invariants M1 to M4 are in doc.go.

// Stage is how far an Ottla controller has come in a migration.
type Stage string

// The stages. A hand-over leads from Following to OttlaQuorum, or back, through a sealed stage.
const (
	Following      Stage = "following"        // a voter in Apache Kafka's quorum
	SealedForOttla Stage = "sealed-for-ottla" // between Following and OttlaQuorum
	OttlaQuorum    Stage = "ottla-quorum"     // a voter in Ottla's quorum, with the way back open
	SealedForKafka Stage = "sealed-for-kafka" // between OttlaQuorum and Following
	Finished       Stage = "finished"         // a voter in Ottla's quorum for good
	Unmanaged      Stage = "unmanaged"        // an ordinary controller, which no migration has prepared
)

// Sealed reports whether a hand-over is in progress.
func (s Stage) Sealed() bool { return s == SealedForOttla || s == SealedForKafka }

// Next returns the stage in which a hand-over continues.
func (s Stage) Next() Stage {
	switch s {
	case Following:
		return SealedForOttla
	case SealedForOttla:
		return OttlaQuorum
	case OttlaQuorum:
		return SealedForKafka
	case SealedForKafka:
		return Following
	}
	return s
}

// RecordVersion is the version of Record that this release writes and reads.
const RecordVersion = 1

// Record is the durable state of one controller; docs/formats/migration.md describes the file.
type Record struct {
	Version int   `json:"version"`
	Stage   Stage `json:"stage"`
	Seal    *Seal `json:"seal,omitempty"` // set in the sealed stages
	// StaticVoters are the IDs of the voters that Kafka had at kraft.version 0, if its files list them.
	StaticVoters []int32 `json:"static_voters,omitempty"`
	// Decision is the result of the latest hand-over. It is kept for voters that have yet to learn of it.
	Decision *Decision `json:"decision,omitempty"`
}

// Seal describes a log that no longer changes.
type Seal struct {
	Token string `json:"token"` // random, so that an old Decision cannot end a later hand-over
	// Term and Index are the end of the log, by which Raft compares logs.
	Term   uint64  `json:"term"`
	Index  uint64  `json:"index"`
	Epoch  int32   `json:"epoch"` // the highest epoch that the voter has seen
	KRaft  int16   `json:"kraft_version"`
	Voters []Voter `json:"voters"`
}

// Voter is a voter of the metadata quorum.
type Voter struct {
	ID        int32  `json:"id"`
	Directory string `json:"directory_id,omitempty"` // Kafka's static voters have none
	Listener  string `json:"listener"`
	Host      string `json:"host"`
	Port      uint16 `json:"port"`
}

// Address returns the voter's endpoint as host:port.
func (v Voter) Address() string { return net.JoinHostPort(v.Host, strconv.Itoa(int(v.Port))) }

// Decision is the state from which all voters continue after a hand-over.
type Decision struct {
	Epoch         int32            `json:"epoch"` // above every epoch of the old quorum
	SnapshotEnd   int64            `json:"snapshot_end"`
	SnapshotEpoch int32            `json:"snapshot_epoch"`
	KRaft         int16            `json:"kraft_version"`
	Voters        []Voter          `json:"voters"`
	Seals         map[int32]string `json:"seals"`    // the token of each voter's seal
	Features      map[string]int16 `json:"features"` // the feature levels in the snapshot
}

// Report is a controller's description of itself, for the other controllers and for the commands.
type Report struct {
	Record
	Cluster   string  `json:"cluster"`
	Node      int32   `json:"node"`
	Directory string  `json:"directory_id"`
	Voters    []Voter `json:"voters"`
	// HasLeader is set if the controller is the active one, or is in contact with it.
	HasLeader bool `json:"has_leader"`
	// Leaving is set while `ottla migrate back` runs the controller in order to release it to Kafka.
	Leaving bool `json:"leaving,omitempty"`
}

// ends reports whether the Decision ends the hand-over for which a voter is sealed. d may be nil.
func (d *Decision) ends(r Report) bool {
	return d != nil && r.Seal != nil && d.Seals[r.Node] == r.Seal.Token
}

// MoveKind is what a controller does next in a hand-over.
type MoveKind int8

// The kinds of moves.
const (
	Stay    MoveKind = iota
	SealLog          // leave the quorum, and record a Seal
	Decide           // write a snapshot of the sealed log, and record Move.Decision
	Adopt            // copy the snapshot from Move.From, and record Move.Decision
	Install          // replace the log with the snapshot, and enter the next stage
)

// Move is the result of NextMove.
type Move struct {
	Kind     MoveKind
	Decision Decision // for Decide, without the snapshot and its features
	From     Voter
	Why      string // for Stay, what the controller waits for
}

// NextMove returns the next move of a controller. peers has the reports of the other voters that
// run Ottla and have responded.
func NextMove(self Report, peers map[int32]Report) Move {
	// Once a Decision exists, a voter needs only one copy of it, even if other voters are down or have moved on.
	if self.Decision.ends(self) {
		return Move{Kind: Install}
	}
	for _, v := range self.Voters {
		if d := peers[v.ID].Decision; d.ends(self) {
			return Move{Kind: Adopt, Decision: *d, From: v}
		}
	}
	all, err := voterReports(self, peers)
	switch {
	case self.Stage == OttlaQuorum && anyIn(peers, SealedForKafka):
		// A voter has sealed its log and left the quorum. Only a Decision ends that stage, and the Decision needs this
		// node's seal too.
		return Move{Kind: SealLog}
	case err != nil:
		return Move{Why: err.Error()}
	case self.Stage.Sealed():
		return decide(self, all)
	case self.Stage == Following:
		return leaveKafka(self, all, anyIn(peers, SealedForOttla))
	case self.Stage == OttlaQuorum && self.Leaving:
		return sealIfAll(self, all)
	}
	return Move{}
}

// leaveKafka starts the hand-over to Ottla, unless a voter is about to be released to Kafka. started is set if another
// voter has already sealed its log, in which case the hand-over must be completed.
func leaveKafka(self Report, all []Report, started bool) Move {
	// Right after a hand-over to Kafka, all voters are Following and still run Ottla. Without this check they would
	// immediately hand the quorum back.
	leaving := slices.IndexFunc(all, func(r Report) bool { return r.Leaving })
	if leaving >= 0 && !started {
		return Move{Why: fmt.Sprintf("node %d is returning to Apache Kafka", all[leaving].Node)}
	}
	return sealIfAll(self, all)
}

// sealIfAll seals if every voter is in the same stage, or is already sealed for the same hand-over.
func sealIfAll(self Report, all []Report) Move {
	for _, r := range all {
		if r.Stage != self.Stage && r.Stage != self.Stage.Next() {
			return Move{Why: fmt.Sprintf("node %d is in the stage %s", r.Node, r.Stage)}
		}
	}
	return Move{Kind: SealLog}
}

// decide makes the Decision, if all voters are sealed and self has the most up-to-date log (M3).
func decide(self Report, all []Report) Move {
	d := Decision{KRaft: self.Seal.KRaft, Seals: make(map[int32]string)}
	for i, r := range all {
		if r.Stage != self.Stage || r.Seal == nil {
			return Move{Why: fmt.Sprintf("node %d has not sealed its log", r.Node)}
		}
		voter := self.Voters[i]
		voter.Directory = r.Directory
		d.Voters = append(d.Voters, voter)
		d.Seals[r.Node] = r.Seal.Token
		d.Epoch = max(d.Epoch, r.Seal.Epoch+1)
	}
	// By Raft's election rule, this log has every committed record. The node ID breaks ties, so that all voters choose
	// the same node.
	best := slices.MaxFunc(all, func(a, b Report) int {
		return cmp.Or(cmp.Compare(a.Seal.Term, b.Seal.Term), cmp.Compare(a.Seal.Index, b.Seal.Index),
			cmp.Compare(a.Node, b.Node))
	})
	if best.Node != self.Node {
		return Move{Why: fmt.Sprintf("node %d, which has the most up-to-date log, has not decided", best.Node)}
	}
	return Move{Kind: Decide, Decision: d}
}

// voterReports returns the report of each voter, in the order of self.Voters, or why one is missing.
func voterReports(self Report, peers map[int32]Report) ([]Report, error) {
	ids := VoterIDs(self.Voters)
	if !slices.Contains(ids, self.Node) {
		return nil, fmt.Errorf("this node is not one of the voters %v", ids)
	}
	var all []Report
	for _, v := range self.Voters {
		r, ok := peers[v.ID]
		if v.ID == self.Node {
			r = self
		} else if !ok {
			return nil, fmt.Errorf("node %d at %s runs Apache Kafka or is down", v.ID, v.Address())
		}
		if theirs := VoterIDs(r.Voters); !slices.Equal(theirs, ids) {
			return nil, fmt.Errorf("node %d has the voters %v, but this node has %v", v.ID, theirs, ids)
		}
		if v.Directory != "" && v.Directory != r.Directory {
			return nil, fmt.Errorf("node %d has directory %s, but the voter has %s", v.ID, r.Directory, v.Directory)
		}
		all = append(all, r)
	}
	return all, nil
}

// VoterIDs returns the sorted node IDs of voters.
func VoterIDs(voters []Voter) []int32 {
	var ids []int32
	for _, v := range voters {
		ids = append(ids, v.ID)
	}
	slices.Sort(ids)
	return ids
}

func anyIn(peers map[int32]Report, stage Stage) bool {
	for _, r := range peers {
		if r.Stage == stage {
			return true
		}
	}
	return false
}

// CheckStaticVoters returns an error unless controller.quorum.voters lists the voters of a static quorum. If the
// property omitted a voter, the listed voters would complete a hand-over without it. actual is nil if the voters are
// unknown.
func CheckStaticVoters(configured []Voter, actual []int32) error {
	if ids := VoterIDs(configured); actual != nil && !slices.Equal(ids, actual) {
		return fmt.Errorf("controller.quorum.voters lists the nodes %v, but the voters are %v", ids, actual)
	}
	return nil
}

// CheckFeatures returns an error if a feature level is higher than it was when Kafka handed the quorum over, which
// closes the way back. Migrating controllers reject upgrades, but a controller that has joined since knows of no
// migration, and can have raised the level.
func CheckFeatures(levels map[string]int16, self Report, peers map[int32]Report) error {
	for _, r := range append(slices.Collect(maps.Values(peers)), self) {
		for _, name := range slices.Sorted(maps.Keys(levels)) {
			if d := r.Decision; d != nil && levels[name] > d.Features[name] {
				return fmt.Errorf("%s was raised from %d to %d", name, d.Features[name], levels[name])
			}
		}
	}
	return nil
}

// MayRelease reports whether a stopped controller can be given to Kafka without leaving another voter in the middle of
// a hand-over. A voter that does not respond may still need this controller's copy of the Decision. The caller sets
// ignoreSilent if another voter already runs Kafka, which shows that the hand-over was complete, or if the operator
// forces the release.
func MayRelease(self Report, peers map[int32]Report, ignoreSilent bool) bool {
	for _, r := range peers {
		if r.Stage != Following {
			return false
		}
	}
	allKnown := len(peers) >= len(self.Voters)-1
	return self.Stage == Following && (ignoreSilent || allKnown || self.Decision == nil)
}
