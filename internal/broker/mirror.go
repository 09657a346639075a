package broker

import (
	"context"
	"errors"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
)

// A standby cluster copies the topics of a source cluster into read-only mirror topics. In a failover, each mirror is
// rewound (truncated) to the last consistent checkpoint, and promoted to an ordinary topic. This file applies a topic's
// mirror state, and keeps the rewind possible.
//
// Say the checkpoint is at offset 100, and key k was written at 90 and 110. If compaction removed the record at 90, a
// rewind to 100 would leave no value for k. The rewind limit therefore keeps compaction, uploads and retention below
// the checkpoint.

// ChangeMirror asks the controller to change the state of mirror topics. A rejection is an *operation.Error. When the
// call returns, this broker's image may not show the change yet.
func (b *Broker) ChangeMirror(ctx context.Context, change mirror.Change) error {
	var result mirror.ChangeResult
	if err := b.askController(ctx, ottlatag.MirrorChange, change, &result); err != nil {
		return err
	}
	if result.Code != 0 {
		return &operation.Error{Code: result.Code, Message: result.Message}
	}
	return nil
}

// Mirror returns the topic's relation to another cluster.
func (t *Topic) Mirror() mirror.Topic { return t.Settings().mirror }

func (t *Topic) isMirror() bool { return t.Settings().mirror.State == mirror.Mirroring }

// isCopied reports whether a producer ID comes from another cluster. A standby sets a high bit in the IDs that it
// copies.
func isCopied(producer int64) bool {
	return producer >= 0 && mirror.CopiedProducerID(producer) == producer
}

// withMirrorChanges returns the hosted topics for which a delta changes the mirror state, a rewind order, or the ranges
// of skipped offsets (gaps).
func (t *table) withMirrorChanges(d *image.Delta) map[model.UUID]*Topic {
	changed := map[model.UUID]*Topic{}
	for res := range d.Configs {
		id, found := res.TopicID(pseudotopic.Mirror)
		if !found {
			id, found = res.TopicID(pseudotopic.Gaps)
		}
		if topic, hosted := t.byID.Get(string(id[:])); found && hosted {
			changed[id] = topic
		}
	}
	return changed
}

// restrict applies a topic's new settings early, before the roles in the same image, if they make the topic read-only.
// Settings that allow writes are applied after the roles. Otherwise a record could be acknowledged in the old leader
// epoch, and then be removed by the promotion's rewind.
func (b *Broker) restrict(topic *Topic, img *image.Image) {
	s := b.settingsOf(topic, img)
	if s.readOnly == nil {
		return
	}
	for _, p := range *topic.parts.Load() {
		if p != nil && !topic.isMirror() { // a limit may be left from an earlier time as a mirror
			p.SetRewindLimit(0)
		}
	}
	topic.settings.Store(s)
}

// SetRewindLimit keeps the compaction, the uploads and the local retention of a mirror's replica below an offset, so
// that the log can still be rewound to that offset. The limit is 0 until the first call. math.MaxInt64 means no limit.
func (p *Partition) SetRewindLimit(to model.Offset) { p.broker().rewinder.SetLimit(asReplica{p}, to) }

// rewindLimit returns the lowest offset to which the replica may yet have to rewind.
func (p *Partition) rewindLimit() model.Offset { return p.broker().rewinder.Limit(asReplica{p}) }

// Rewound returns a chain, the list of a partition's remote segments, without the offsets that the pending rewind
// orders remove. now is in milliseconds since the Unix epoch.
func (p *Partition) Rewound(c chain.Chain, now int64) chain.Chain {
	return p.broker().rewinder.Rewound(asReplica{p}, c, now)
}

// Final returns the offset below which records may be compacted or uploaded, because neither a transaction's outcome
// nor a rewind can change them.
func (p *Partition) Final() model.Offset { return min(p.rewindLimit(), p.Stable()) }

// RewindFloor returns the lowest offset to which the replica can rewind without being copied again.
func (p *Partition) RewindFloor() model.Offset {
	return max(p.Log().StartOffset(), p.Log().CleanedOffset())
}

// errNoMirror is returned when a standby tries to copy to, or delete from, a topic that is not a mirror.
var errNoMirror = errors.New("the topic is not a mirror")

// RaiseMirrorStart raises the log start offset of a mirror that this node leads, so that the mirror follows the
// source's retention. The offset is capped at the high watermark. Unlike DeleteRecords, the call waits neither for the
// followers nor for a checkpoint, so a crash may undo it. It does nothing for a mirror that has its own retention.
func (b *Broker) RaiseMirrorStart(ctx context.Context, p *Partition, to model.Offset) error {
	role, err := p.Lead(model.NoEpoch)
	if err != nil {
		return err
	}
	if !p.Topic.isMirror() {
		return errNoMirror
	}
	if to = min(to, p.High()); to <= p.StartOffset() || p.Topic.Mirror().OwnRetention {
		return nil
	}
	if err := p.AwaitUnpinned(ctx); err != nil {
		return err
	}
	if _, err := p.Lead(role.Epoch); err != nil { // the log may have been rewound during the wait
		return ErrNotLeader
	}
	_, err = b.advanceStart(ctx, p, role.Epoch, to, destructive.StartFollowed.Because("the source's log start offset"))
	return err
}
