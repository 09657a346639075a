package image

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// This file has topics and partitions as an Image holds them, and their conversion from and to metadata records. A
// PartitionChangeRecord carries only the fields that change, and no epochs: when the ISR shrinks, it has just the new
// ISR. Every node counts the epochs itself, so the rules here must be exactly Apache Kafka's, or the nodes of a mixed
// cluster would disagree about them.

// A Topic is one topic of an image. It is immutable.
type Topic struct {
	Name string
	ID   model.UUID

	parts tree[int32, *Partition]
}

// NumPartitions counts the partitions.
func (t *Topic) NumPartitions() int { return size(t.parts) }

// Partition returns a partition by its number.
func (t *Topic) Partition(p int32) (*Partition, bool) { return get(t.parts, p) }

// Partitions yields the partitions by number.
func (t *Topic) Partitions() iter.Seq2[int32, *Partition] { return entries(t.parts) }

func newTopic(name string, id model.UUID) *Topic {
	return &Topic{Name: name, ID: id, parts: newTree[int32, *Partition](cmp.Compare)}
}

// A Partition is one partition of a topic. It is immutable; slices may share
// memory with each other and with other versions.
type Partition struct {
	Replicas       []model.NodeID // brokers that hold it, the preferred leader first
	ISR            []model.NodeID // replicas in sync with the leader
	Removing       []model.NodeID // replicas that a reassignment takes away
	Adding         []model.NodeID // replicas that a reassignment adds
	ELR            []model.NodeID // not in the ISR, but have all committed records (KIP-966)
	LastKnownELR   []model.NodeID // last known leaders from before the ISR became empty (KIP-966)
	Dirs           []model.UUID   // log directory of each replica; len(Dirs) == len(Replicas)
	Leader         model.NodeID   // -1 if there is no leader
	LeaderEpoch    model.Epoch    // incremented on each election
	PartitionEpoch int32          // incremented on each change
	RecoveryState  int8           // 0 recovered, 1 recovering after an unclean election
}

// Dir returns the log directory of the replica on a broker, or false if the broker has no replica.
func (p *Partition) Dir(id model.NodeID) (model.UUID, bool) {
	i := slices.Index(p.Replicas, id)
	if i < 0 {
		return model.ZeroUUID, false
	}
	return p.Dirs[i], true
}

// equal reports whether two partitions are the same in every field.
func (p *Partition) equal(o *Partition) bool {
	return p == o || p.Leader == o.Leader && p.LeaderEpoch == o.LeaderEpoch &&
		p.PartitionEpoch == o.PartitionEpoch && p.RecoveryState == o.RecoveryState &&
		slices.Equal(p.Replicas, o.Replicas) && slices.Equal(p.ISR, o.ISR) &&
		slices.Equal(p.Removing, o.Removing) && slices.Equal(p.Adding, o.Adding) &&
		slices.Equal(p.ELR, o.ELR) && slices.Equal(p.LastKnownELR, o.LastKnownELR) &&
		slices.Equal(p.Dirs, o.Dirs)
}

// newPartition builds a partition from its record. Records from before metadata.version 17 have no
// directory IDs, so zero IDs are used.
func newPartition(r *record.PartitionRecord) (*Partition, error) {
	if r.PartitionID < 0 {
		return nil, fmt.Errorf("partition number %d, want 0 or more", r.PartitionID)
	}
	if err := checkRecovery(r.LeaderRecoveryState); err != nil {
		return nil, err
	}
	p := &Partition{
		Replicas:       nodes(r.Replicas, nil),
		Removing:       nodes(r.RemovingReplicas, nil),
		Adding:         nodes(r.AddingReplicas, nil),
		ELR:            nodes(r.EligibleLeaderReplicas, nil),
		LastKnownELR:   nodes(r.LastKnownELR, nil),
		Dirs:           r.Directories,
		Leader:         model.NodeID(r.Leader),
		LeaderEpoch:    model.Epoch(r.LeaderEpoch),
		PartitionEpoch: r.PartitionEpoch,
		RecoveryState:  r.LeaderRecoveryState,
	}
	p.ISR = nodes(r.ISR, p.Replicas)
	switch len(p.Dirs) {
	case len(p.Replicas):
	case 0:
		p.Dirs = make([]model.UUID, len(p.Replicas))
	default:
		return nil, dirsError(len(p.Dirs), len(p.Replicas))
	}
	return p, nil
}

// These PartitionChangeRecord field values mean no change.
const (
	leaderNoChange   = -2
	recoveryNoChange = -1
)

// change returns the partition after a PartitionChangeRecord.
func (p *Partition) change(r *record.PartitionChangeRecord) (*Partition, error) {
	// Older images share p, so change a copy. A nil list in the record means no change, and an empty list clears the
	// field.
	next := *p
	if r.Replicas != nil {
		next.Replicas = nodes(r.Replicas, p.Replicas)
	}
	if err := next.changeDirs(r.Directories); err != nil {
		return nil, err
	}
	if r.ISR != nil {
		next.ISR = nodes(r.ISR, next.Replicas)
	}
	if r.RemovingReplicas != nil {
		next.Removing = nodes(r.RemovingReplicas, nil)
	}
	if r.AddingReplicas != nil {
		next.Adding = nodes(r.AddingReplicas, nil)
	}
	if r.EligibleLeaderReplicas != nil {
		next.ELR = nodes(r.EligibleLeaderReplicas, nil)
	}
	if r.LastKnownELR != nil {
		next.LastKnownELR = nodes(r.LastKnownELR, nil)
	}
	// The leader epoch rises whenever the record names a leader, even the current leader. The controller uses that to
	// start a new epoch without an election.
	if r.Leader != leaderNoChange {
		next.Leader = model.NodeID(r.Leader)
		next.LeaderEpoch++
	}
	if r.LeaderRecoveryState != recoveryNoChange {
		if err := checkRecovery(r.LeaderRecoveryState); err != nil {
			return nil, err
		}
		next.RecoveryState = r.LeaderRecoveryState
	}
	next.PartitionEpoch++
	return &next, nil
}

// changeDirs applies a PartitionChangeRecord's directories by Kafka's rules. Null keeps the list by
// position, even if the replicas changed. An empty list means that all directories are unknown. A
// record that changes the replicas must therefore set their directories.
func (p *Partition) changeDirs(dirs []model.UUID) error {
	known := slices.ContainsFunc(p.Dirs, func(id model.UUID) bool { return id != model.ZeroUUID })
	switch {
	case len(dirs) > 0:
		p.Dirs = dirs
	case dirs != nil, len(p.Dirs) != len(p.Replicas) && !known:
		p.Dirs = make([]model.UUID, len(p.Replicas)) // also before metadata.version 17
	}
	if len(p.Dirs) != len(p.Replicas) {
		return dirsError(len(p.Dirs), len(p.Replicas))
	}
	return nil
}

func checkRecovery(state int8) error {
	if state != 0 && state != 1 {
		return fmt.Errorf("leader recovery state %d, want 0 or 1", state)
	}
	return nil
}

func dirsError(dirs, replicas int) error {
	return fmt.Errorf("%d log directories for %d replicas", dirs, replicas)
}

// nodes converts a list of broker IDs. If the result would equal the slice like, it returns that
// slice instead of allocating. Most partitions have all replicas in sync, so the ISR can share the
// replica slice.
func nodes(list []int32, like []model.NodeID) []model.NodeID {
	if len(list) == 0 {
		return nil
	}
	if slices.EqualFunc(list, like, func(a int32, b model.NodeID) bool { return model.NodeID(a) == b }) {
		return like
	}
	ids := make([]model.NodeID, len(list))
	for i, id := range list {
		ids[i] = model.NodeID(id)
	}
	return ids
}

func ints(list []model.NodeID) []int32 {
	if len(list) == 0 {
		return nil
	}
	ids := make([]int32, len(list))
	for i, id := range list {
		ids[i] = int32(id)
	}
	return ids
}

// record returns the partition as a snapshot record.
func (p *Partition) record(topic model.UUID, number int32) *record.PartitionRecord {
	return &record.PartitionRecord{
		PartitionID:            number,
		TopicID:                topic,
		Replicas:               ints(p.Replicas),
		ISR:                    ints(p.ISR),
		RemovingReplicas:       ints(p.Removing),
		AddingReplicas:         ints(p.Adding),
		Leader:                 int32(p.Leader),
		LeaderRecoveryState:    p.RecoveryState,
		LeaderEpoch:            int32(p.LeaderEpoch),
		PartitionEpoch:         p.PartitionEpoch,
		Directories:            p.Dirs,
		EligibleLeaderReplicas: ints(p.ELR),
		LastKnownELR:           ints(p.LastKnownELR),
	}
}
