// Package mirror describes standbys and their topics, as the metadata stores them. It is pure.
//
// A standby copies topics of a source cluster into mirror topics, which have the same names, IDs and offsets. Nothing
// else may take an offset in them. A promotion makes them ordinary topics:
//
//	         create            promote, failover
//	(none) ─────────▶ Mirroring ───────────────▶ Promoted
//	                      ▲                         │
//	                adopt │                         │ the switch-over in the other direction
//	ordinary ─────────▶ ReadOnly ◀──────────────────┘
//
// A failover can also be discarded, which leads from Promoted back to Mirroring.
//
// Each arrow is one [Change], which the controller applies atomically. What the logs must do for it is a [Rewind],
// which every replica carries out by itself. So no step depends on the source, or on the broker that has started it.
package mirror

import (
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// Feature is registered by the brokers that obey the states of this package. It is never finalized.
const Feature = "ottla.mirror"

// RehearsalFeature is registered by the brokers that obey Topic.Rehearsal. It is never finalized.
const RehearsalFeature = "ottla.mirror.rehearsal"

// InRehearsal returns why a rehearsal rules something out, with the remedy.
func InRehearsal(standby string) string {
	return "standby " + standby + " is rehearsing a failover, until `ottla standby discard " + standby + "`"
}

// Version is that of the stored JSON objects (docs/formats/standby.md).
const Version = 1

// Standby is the definition of a standby.
type Standby struct {
	Version int       `json:"version"`
	Name    string    `json:"name"`
	Created time.Time `json:"created"`
	// SourceID is the cluster ID that the source had when the standby was created.
	SourceID model.ClusterID `json:"source_id"`
	// Client has the client properties for the source, including bootstrap.servers. No operation returns them.
	Client map[string]string `json:"client,omitempty"`
	// Registry, if not empty, has the url and the client properties of a schema registry whose topic cannot be mirrored.
	Registry map[string]string `json:"registry,omitempty"`

	Topics Filter `json:"topics"`
	Groups Filter `json:"groups"`
	// ReplicationFactor is that of new mirror topics; 0 means the cluster's default.
	ReplicationFactor int16 `json:"replication_factor,omitempty"`
	// TopicConfigs are set on new mirror topics, and take precedence over those of the source.
	TopicConfigs map[string]string `json:"topic_configs,omitempty"`
	NoACLs       bool              `json:"no_acls,omitempty"`
	NoQuotas     bool              `json:"no_quotas,omitempty"`
	// TopicACLs is an exception to NoACLs: the ACLs that name one mirror topic are copied. It is for the topics that
	// have switched over while the other topics, and the other ACLs, are still copied in the opposite direction.
	TopicACLs bool `json:"topic_acls,omitempty"`

	// Ended means that all topics have been promoted. The standby then only watches the source for later writes.
	Ended bool `json:"ended,omitempty"`
	// Rehearsal means that the standby has ended with a failover that is to be discarded.
	Rehearsal bool `json:"rehearsal,omitempty"`
}

// Filter selects names by Java's regular expressions, each of which must match a whole name.
type Filter struct {
	Include []string `json:"include,omitempty"` // none means all
	Exclude []string `json:"exclude,omitempty"`
}

// State is a topic's relation to another cluster. It is empty for a topic that has none.
type State string

// The states of topics.
const (
	// Mirroring means that only the standby appends to the topic.
	Mirroring State = "mirroring"
	// ReadOnly means that the topic rejects records, because another cluster is taking it over. Its open transactions
	// still get their markers.
	ReadOnly State = "read-only"
	// Promoted means that the topic is an ordinary one that has been a mirror.
	Promoted State = "promoted"
)

// RejectsWrites reports whether clients may neither add records to a topic nor delete any.
func (s State) RejectsWrites() bool { return s == Mirroring || s == ReadOnly }

// Topic is what the metadata has about a topic as a whole.
type Topic struct {
	Version int    `json:"version"`
	State   State  `json:"state"`
	Standby string `json:"standby,omitempty"` // empty for a promoted topic whose standby has been removed
	// OwnID means that the topic's ID is not that of the source, which had no topic IDs.
	OwnID bool `json:"own_id,omitempty"`
	// OwnPolicy means that the source may compact the topic whatever its cleanup.policy is here: the source does not
	// reveal its own, or compacts while the standby's definition has another.
	OwnPolicy bool `json:"own_policy,omitempty"`
	// Adopted means that the topic had records before it became a mirror.
	Adopted bool `json:"adopted,omitempty"`
	// Since is when the topic got its state. For a promoted topic that is the time of the promotion, also if it has
	// been read-only in between: of two clusters that have promoted it, the later one has the current records.
	Since time.Time `json:"since"`
	// PromotedAt keeps that time while a promoted topic is read-only. Earlier releases neither set nor keep it.
	PromotedAt time.Time `json:"promoted_at,omitzero"`
	// Failover means that a promoted topic has not waited for the source.
	Failover bool `json:"failover,omitempty"`
	// Rehearsal means that the failover is to be discarded, so the topic keeps its copy as it was.
	Rehearsal bool `json:"rehearsal,omitempty"`
	// Holds has the commands that keep the topic read-only.
	Holds []Hold `json:"holds,omitempty"`
	// OwnConfigs is the result of Standby.OwnConfigsOf at the promotion.
	OwnConfigs map[string]string `json:"own_configs,omitempty"`
	// OwnRetention means that an adopted mirror applies its own retention instead of following the source's log start
	// offsets, because the source's OwnConfigs keep less. It stays set after the mirror's promotion.
	OwnRetention bool `json:"own_retention,omitempty"`
}

// Partition is what the metadata has about one partition. Usually that is nothing.
type Partition struct {
	Rewind   *Rewind   `json:"rewind,omitempty"`
	Handover *Handover `json:"handover,omitempty"`
	Stop     *Stop     `json:"stop,omitempty"`
	// Missed has the last offsets that the source deleted before they were copied.
	Missed *Range `json:"missed,omitempty"`
	// AdoptionEpoch is the leader epoch of the rewind that has made an adopted partition a mirror. Its records of earlier
	// epochs were not copied since. Earlier releases neither set nor keep it.
	AdoptionEpoch model.Epoch `json:"adoption_epoch,omitempty"`
}

// Range is the offsets from First up to, but without, End.
type Range struct {
	First model.Offset `json:"first"`
	End   model.Offset `json:"end"`
}

// Rewind orders all replicas of a partition to remove the records that they got before a leader epoch, from an offset
// on. A replica obeys before it leads or follows in that epoch or a later one. The order is removed when all have.
type Rewind struct {
	// Epoch is set by the controller, which raises the partition's leader epoch to it.
	Epoch  model.Epoch  `json:"epoch"`
	Offset model.Offset `json:"offset"`
	// Restart also removes the records below Offset, which may then be beyond the end of the log.
	Restart bool `json:"restart,omitempty"`
	// Earlier is an order that some replicas may still have to obey first. The two cannot be merged, because the others
	// have copied records since, which must stay.
	Earlier *Rewind `json:"earlier,omitempty"`
}

// All returns the order and the earlier ones, oldest first. r may be nil.
func (r *Rewind) All() []Rewind {
	if r == nil {
		return nil
	}
	return append(r.Earlier.All(), *r)
}

// After returns the order with those of the pending ones that remove more than it does. pending may be nil.
func (r Rewind) After(pending *Rewind) *Rewind {
	for pending != nil && (r.Restart || !pending.Restart && r.Offset <= pending.Offset) {
		pending = pending.Earlier
	}
	r.Earlier = pending
	return &r
}

// Handover describes where the copy of a promoted partition has ended. Before a leader serves, it moves the end of its
// log to Next, and then ends each transaction that began below End.
type Handover struct {
	End model.Offset `json:"end"`
	// Stable is the last stable offset at End: the promotion has aborted no record below it.
	Stable model.Offset `json:"stable"`
	// Next is End, or the end of the gap that a failover leaves there.
	Next model.Offset `json:"next"`
	// Commit has the producers, as the source identifies them, whose open transactions the source had decided to commit
	// if they began below CommitBelow. All others are aborted.
	Commit      []int64      `json:"commit,omitempty"`
	CommitBelow model.Offset `json:"commit_below,omitempty"`
	// Inexact means that no replica in the ISR could return to its state at End. Keys that were written again after End
	// may be missing, or the transactions that were open there may not have been ended.
	Inexact bool `json:"inexact,omitempty"`
	// Lost is the largest number of offsets before End that a leader has lacked, as after an unclean election. It has
	// filled them with placeholders, which look like the work of compaction. Earlier releases neither set nor keep it.
	Lost int64 `json:"lost,omitempty"`
}

// LostRange returns the offsets that Lost counts.
func (h Handover) LostRange() Range { return Range{First: h.End - model.Offset(h.Lost), End: h.End} }

// Stop is the reason why a partition is not copied any more. It lasts until a rewind or a promotion, because the
// standby may have the only copy of some records, and the evidence for that can disappear from the source.
type Stop struct {
	Cause  Cause     `json:"cause"`
	Detail string    `json:"detail,omitempty"`
	Time   time.Time `json:"time"`
	// Agreed is the offset below which the copy is known to equal the source, or model.NoOffset.
	Agreed model.Offset `json:"agreed"`
	// KeepMs, if it is positive, lets the standby delete the mirror by itself. The controller then keeps the deleted
	// topic for at least that long, whatever ottla.topic.undelete.ms is.
	KeepMs int64 `json:"keep_ms,omitempty"`
}

// KeepReplaced is how long the copy of a Recreated topic can be undeleted. No operator has asked for its deletion, so
// the period must outlast a weekend.
const KeepReplaced = 7 * 24 * time.Hour

// Cause is a kind of Stop.
type Cause string

// The causes for which a copy stops.
const (
	// Truncated means that the source lacks records that were copied, or has others at their offsets.
	Truncated Cause = "truncated"
	// Deleted means that the source no longer has the topic.
	Deleted Cause = "deleted"
	// Recreated means that another topic has taken the name in the source.
	Recreated Cause = "recreated"
	// Compacted means that the source may have removed tombstones or markers before they were copied.
	Compacted Cause = "compacted"
)

// copiedProducer is the bit that distinguishes the producer IDs of copied batches. No cluster counts that far.
const copiedProducer = 1 << 62

// CopiedProducerID returns the ID that a source's producer has in a mirror topic. Both clusters count their producers
// from 0, and a local one with the same ID would have its first batches taken for duplicates.
func CopiedProducerID(id int64) int64 {
	if id < 0 {
		return id
	}
	return id | copiedProducer
}
