// Package standbyop defines the requests and responses with which the `ottla standby` commands manage standbys. A
// standby copies the topics of another cluster, its source, into read-only mirror topics (package mirror), and a
// promotion makes them writable. The messages are JSON, sent with package operation. Any broker accepts them, and
// forwards most to the broker that coordinates standbys.
//
// Several operations discard records, so a request that changes something returns a plan, and carries it out only with
// Execute. Every request can be repeated, so an interrupted command can simply be run again.
//
// A checkpoint is the latest state of the source that the standby has copied completely. It is an instant if all its
// offsets are from one moment, so that every transaction is whole.
//
// To run the main tests of this package:
//
//	go test ./internal/test/mirrored ./internal/standby
package standbyop

import (
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// Names of the operations that require the right Alter on the cluster.
const (
	Create  = "standby.create"  // CreateRequest, CreatePlan
	Promote = "standby.promote" // PromoteRequest, PromotePlan
	Resync  = "standby.resync"  // ResyncRequest, ResyncPlan
	Delete  = "standby.delete"  // DeleteRequest, DeletePlan
	// Login replaces only the client properties of a standby, which may have ended.
	Login = "standby.login" // CreateRequest with only Name and Client, CreatePlan without topics and groups
	// SetReadOnly is sent to the source of a switch-over. It returns when all leaders enforce the new state.
	SetReadOnly = "standby.readonly" // ReadOnlyRequest, ReadOnlyResponse

	DiscardFailover   = "standby.discard"   // DiscardRequest, DiscardPlan
	DescribeOwnership = "standby.ownership" // OwnershipRequest, Ownership
)

// Names of the other operations.
const (
	// Describe requires Describe on the cluster. It does not wait for the source.
	Describe = "standby.status" // StatusRequest, StatusResponse
	// Verify requires Describe on the cluster and Read on the topic. Only the partition's leader accepts it.
	Verify = "standby.verify" // VerifyRequest, Verification
	// States returns which topics are mirrors, read-only or promoted. It leaves out the topics that the client may not
	// describe.
	States = "standby.topics" // StatesRequest, StatesResponse
	// Lost is for a former source that copies promoted topics. It requires Read on each of them.
	Lost = "standby.lost" // LostRequest, LostResponse
)

// CreateRequest creates a standby. It replaces the definition of an existing standby if that has the same source or has
// ended.
type CreateRequest struct {
	Standby mirror.Standby `json:"standby"`
	// Adopt has, for read-only topics that become mirrors, the offset below which each partition equals the source.
	// The filter need not select them.
	Adopt map[string][]model.Offset `json:"adopt,omitempty"`
	// Inherit is set if the source has been this cluster's standby. It is the source's response to DescribeOwnership.
	Inherit Ownership `json:"inherit,omitempty"`
	// AcceptLoss allows the losses of the plan.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	// Optional has topics whose problems do not fail the request. The standby skips and reports such a topic, and tries
	// it again later.
	Optional []string `json:"optional,omitempty"`
	// NoRegistry removes the stored properties of the schema registry. Otherwise an empty Standby.Registry keeps them.
	NoRegistry bool `json:"no_registry,omitempty"`
	Execute    bool `json:"execute,omitempty"`
}

// CreatePlan is the response to a CreateRequest. It is not executed if it has problems.
type CreatePlan struct {
	SourceID model.ClusterID `json:"source_id"`
	Exists   bool            `json:"exists,omitempty"`
	// Instant means that a failover will give the state of one instant.
	Instant  bool           `json:"instant"`
	Topics   []PlannedTopic `json:"topics"`
	Groups   []string       `json:"groups"`
	ACLs     int            `json:"acls"`
	Quotas   int            `json:"quotas"`
	Warnings []string       `json:"warnings,omitempty"`
	Problems []string       `json:"problems,omitempty"`
	// Transient means that some problem may end within seconds, as when a leader moves, so the request is worth
	// repeating.
	Transient bool `json:"transient,omitempty"`
	// Effects compares this cluster before and after the plan.
	Effects
}

// PlannedTopic is a topic that a standby selects.
type PlannedTopic struct {
	Name       string `json:"name"`
	Partitions int32  `json:"partitions"`
	// Action is "create" for a new mirror, "keep" for an existing mirror, "adopt" for a local topic that becomes a
	// mirror, or "skip" for a promoted topic and for an optional topic with a problem.
	Action string `json:"action"`
	// Offsets is the number of offsets to copy.
	Offsets int64 `json:"offsets"`
	// Recopied has the partitions of an adopted topic that are copied from their start.
	Recopied []int32 `json:"recopied,omitempty"`
}

// ActionSkip is the PlannedTopic.Action of a topic that is not copied.
const ActionSkip = "skip"

// PromoteRequest makes mirror topics writable. Without Failover it is a switch-over, which is executed only when the
// source is idle and completely copied. The caller repeats the request until the plan is Done.
type PromoteRequest struct {
	Name   string   `json:"name"`
	Topics []string `json:"topics,omitempty"` // regular expressions; none means all, which ends the standby
	// Failover promotes the topics with the records that have been copied, without contacting the source.
	Failover bool `json:"failover,omitempty"`
	// KeepAll makes a failover keep all copied records, instead of returning to the last instant.
	KeepAll bool `json:"keep_all,omitempty"`
	// MaxHeldBackMs, if it is positive, rejects the execution of a failover in which a topic has a greater HeldBackMs.
	MaxHeldBackMs int64 `json:"max_held_back_ms,omitempty"`
	// ReuseOffsets makes a failover continue each log at the end of its copy. Otherwise it leaves a gap, to skip the
	// offsets that the source may have used.
	ReuseOffsets bool `json:"reuse_offsets,omitempty"`
	// Rehearse makes the failover a test, which DiscardFailover can undo without the source.
	Rehearse bool `json:"rehearse,omitempty"`
	// Save asks for the Tails of a failover, and rejects an execution unless Saved covers them.
	Save  bool   `json:"save,omitempty"`
	Saved []Tail `json:"saved,omitempty"`
	// Held, unless it is nil, has the topics that the command holds read-only in the source. A switch-over waits until
	// it includes all topics to promote.
	Held map[string]bool `json:"held,omitzero"`
	// Reverses means that the source is to become the standby.
	Reverses bool `json:"reverses,omitempty"`
	// Preview asks for the Effects in the plan of a switch-over, which takes further requests to the source.
	Preview bool `json:"preview,omitempty"`
	// AcceptLoss allows the losses of the plan.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	// AcceptRights allows the plan's Excess of rights.
	AcceptRights bool `json:"accept_rights,omitempty"`
	Execute      bool `json:"execute,omitempty"`
}

// Refuses reports whether the effects have losses that the request has not accepted. A rehearsal needs no acceptance,
// because no retention applies in it.
func (r PromoteRequest) Refuses(e Effects) bool {
	return len(e.Losses) > 0 && !r.AcceptLoss && !r.Rehearse
}

// RefusesRights reports whether the effects have an excess of rights that the request has not accepted. A rehearsal
// needs no acceptance, because the applications stay with the source.
func (r PromoteRequest) RefusesRights(e Effects) bool {
	return len(e.Excess) > 0 && !r.AcceptRights && !r.Rehearse
}

// PromotePlan describes a promotion.
type PromotePlan struct {
	// Topics has the selected topics, including topics that are already promoted.
	Topics []PromotedTopic `json:"topics"`
	Groups []string        `json:"groups"`
	// Checkpoint is the time of the checkpoint from which the groups get their offsets, or zero if there is none.
	Checkpoint time.Time `json:"checkpoint,omitzero"`
	// Instant means that the topics return to the state of the source at that time, and that no topic is Apart, LeftOut
	// or Torn.
	Instant bool `json:"instant"`
	// Apart has the topics that were promoted earlier, and whose state may not agree with the topics that are promoted
	// now.
	Apart []string `json:"apart,omitempty"`
	// LeftOut has the source's topics that a failover's checkpoint leaves out, because they were not being copied.
	LeftOut []string `json:"left_out,omitempty"`
	// Waiting has the reasons why the promotion is not done yet, such as writes to the source.
	Waiting  []string `json:"waiting,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	// Done means that all partitions accept writes.
	Done bool `json:"done"`
	// Tails is set for a request with Save.
	Tails []Tail `json:"tails,omitempty"`
	// Effects compares the source with this cluster.
	Effects
}

// PromotedTopic is a topic in a PromotePlan.
type PromotedTopic struct {
	Name       string `json:"name"`
	Partitions int32  `json:"partitions"`
	Promoted   bool   `json:"promoted,omitempty"`
	// BeyondCheckpoint is the number of copied offsets after the checkpoint. A return to an instant discards them.
	BeyondCheckpoint int64 `json:"beyond_checkpoint"`
	// Discarded is the number of copied offsets that a failover removes.
	Discarded int64 `json:"discarded,omitempty"`
	// HeldBackMs is how long after the checkpoint the last discarded record was copied. It is large if another
	// partition has held the checkpoint back.
	HeldBackMs int64 `json:"held_back_ms,omitempty"`
	// HeldBackUnknown means that no leader knows that time. HeldBackMs is then the age of the checkpoint.
	HeldBackUnknown bool `json:"held_back_unknown,omitempty"`
	// Offline has the partitions that a failover promotes without a leader. The numbers above leave them out.
	Offline []int32 `json:"offline,omitempty"`
	// Left is the reason why a failover leaves the topic a mirror for now. A later failover returns it to the same
	// checkpoint.
	Left string `json:"left,omitempty"`
	// Torn means that the topic may have a part of a transaction without the rest, or lack one. It is known only from
	// the copied records, so if any topic is torn, the others that do not return to an instant may lack a part too.
	Torn bool `json:"torn,omitempty"`
	// NextOffset is the offset at which the logs continue after the gap of a failover, or 0 without a gap.
	NextOffset model.Offset `json:"next_offset,omitempty"`
}

// ResyncRequest makes stopped partitions follow the source again, which discards the records that only the standby has.
type ResyncRequest struct {
	Name   string   `json:"name"`
	Topics []string `json:"topics,omitempty"` // regular expressions; none means all that are stopped
	// All copies all partitions of the topics again from their start, even if they are not stopped.
	All bool `json:"all,omitempty"`
	// Saved, unless it is nil, has the ranges that the command has saved. A resync that discards more is rejected.
	Saved   []Discard `json:"saved,omitzero"`
	Execute bool      `json:"execute,omitempty"`
}

// ResyncPlan lists what a resync discards.
type ResyncPlan struct {
	Partitions []Discard `json:"partitions"`
	// Dropped has the topics that are deleted, because the source has deleted them or created them again.
	Dropped []string `json:"dropped,omitempty"`
}

// Discard is a range of offsets that a partition loses.
type Discard struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	mirror.Range
}

// DeleteRequest deletes a standby. While it has mirror topics, that needs DeleteTopics.
type DeleteRequest struct {
	Name         string `json:"name"`
	DeleteTopics bool   `json:"delete_topics,omitempty"`
	Execute      bool   `json:"execute,omitempty"`
}

// DeletePlan lists the mirror topics that are deleted with a standby.
type DeletePlan struct {
	Topics []string `json:"topics"`
}

// ReadOnlyRequest makes topics reject writes, or accept them again. It leaves mirror topics as they are.
type ReadOnlyRequest struct {
	Topics   []string `json:"topics"`
	ReadOnly bool     `json:"read_only"`
	mirror.HoldChange
}

// ReadOnlyResponse has the topics of a request that are read-only after it. It is empty for a request with IfHeld.
type ReadOnlyResponse struct {
	ReadOnly []string `json:"read_only,omitempty"`
}

// MaxStatesWait is the longest time for which a broker delays the response to a StatesRequest.
const MaxStatesWait = 30 * time.Second

// StatesRequest asks for the states of topics.
type StatesRequest struct {
	Topics []string `json:"topics,omitempty"` // none means all
	// WaitMs makes the request a long poll. The broker may delay its response, by at most MaxStatesWait, until the
	// topics' states require their service to pause.
	WaitMs int64 `json:"wait_ms,omitempty"`
}

// StatesResponse has the topics whose state is not empty, by name.
type StatesResponse struct {
	Topics map[string]mirror.Topic `json:"topics,omitempty"`
	// Sources has the source cluster of each mirror in Topics.
	Sources map[string]model.ClusterID `json:"sources,omitempty"`
	// OwnKeys has the result of mirror.Topic.OwnKeys for each topic that has any.
	OwnKeys map[string][]string `json:"own_keys,omitempty"`
	// Awaited is set only if none of the requested topics exists. It maps each topic that a standby will copy, once the
	// source has it, to that standby's name.
	Awaited map[string]string `json:"awaited,omitempty"`
}

// LostRequest asks which copied offsets some promoted partitions have lost since their promotion.
type LostRequest struct {
	Partitions []model.TopicIDPartition `json:"partitions"`
}

// LostResponse has a range for each requested partition. It is empty if no loss is known.
type LostResponse struct {
	Ranges []mirror.Range `json:"ranges"`
}

// VerifyRequest compares a part of a partition with the source. It covers as much as it can in a few seconds.
type VerifyRequest struct {
	Name      string       `json:"name"`
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      model.Offset `json:"from"`
	// To is model.NoOffset in the first request, and then the To of its response.
	To model.Offset `json:"to"`
	// Resume is the token from the previous response, if that had any.
	Resume string `json:"resume,omitempty"`
}

// Verification is the result of a VerifyRequest. The partition is done if Next is not below To.
type Verification struct {
	// Resume, if it is set, means that this part has no result yet. The leader is still checking whether compaction
	// explains the records that one side lacks. A request with this token continues the check.
	Resume  string       `json:"resume,omitempty"`
	Next    model.Offset `json:"next"`
	To      model.Offset `json:"to"`
	Records int64        `json:"records"` // the number of equal records
	Bytes   int64        `json:"bytes"`
	// Compacted is the number of records that compaction has removed from only one side.
	Compacted int64 `json:"compacted,omitempty"`
	// Different is the number of all differences. Differences lists only the first few.
	Different   int64        `json:"different"`
	Differences []Difference `json:"differences,omitempty"`
}

// Difference is an offset at which the two sides differ.
type Difference struct {
	Offset model.Offset `json:"offset"`
	What   string       `json:"what"`
}
