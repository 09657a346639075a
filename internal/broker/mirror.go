package broker

import (
	"context"
	"errors"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
)

// ChangeMirror has the controller apply a change. A rejection is an *operation.Error. The broker's own image may
// not have the change yet when it returns.
func (b *Broker) ChangeMirror(ctx context.Context, change mirror.Change) error {
	var result mirror.ChangeResult
	if err := b.askController(ctx, mirror.ChangeTag, change, &result); err != nil {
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

// isCopied reports whether a producer is one of another cluster.
func isCopied(producer int64) bool {
	return producer >= 0 && mirror.CopiedProducerID(producer) == producer
}

// withMirrorChanges returns the hosted topics whose states, orders or gaps a delta changes.
func (t *table) withMirrorChanges(d *image.Delta) map[model.UUID]*Topic {
	changed := map[model.UUID]*Topic{}
	for res := range d.Configs {
		id, found := mirror.TopicOfResource(res)
		if !found {
			id, found = gap.TopicOfResource(res)
		}
		if topic, hosted := t.byID.Get(string(id[:])); found && hosted {
			changed[id] = topic
		}
	}
	return changed
}

// restrict applies a topic's state ahead of the roles in the same image, if it rejects writes. A state that accepts
// them follows the roles instead, or a record could be acknowledged in the epoch that a promotion rewinds.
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
// that it can still rewind to that. The limit is 0 until the first call, and math.MaxInt64 means none.
func (p *Partition) SetRewindLimit(to model.Offset) { p.rewinds.limit.Store(int64(to)) }

// rewindLimit returns the lowest offset to which the replica may yet have to rewind.
func (p *Partition) rewindLimit() model.Offset {
	topic := &p.Topic.Settings().mirror // before the order, which a promotion stores first
	order := p.rewinds.order.Load()
	switch {
	case order != nil && !p.rewinds.hasApplied(order), topic.State == mirror.ReadOnly, topic.Rehearsal:
		return 0
	case topic.State == mirror.Mirroring:
		return model.Offset(p.rewinds.limit.Load())
	}
	return noEnd
}

// Final returns the offset below which records may be compacted or uploaded, because neither a transaction's outcome
// nor a rewind can change them.
func (p *Partition) Final() model.Offset { return min(p.rewindLimit(), p.Stable()) }

// RewindFloor returns the lowest offset to which the replica can rewind without being copied again.
func (p *Partition) RewindFloor() model.Offset {
	return max(p.Log().StartOffset(), p.Log().CleanedOffset())
}

// errNoMirror rejects what only a standby may do, for a topic that it does not copy.
var errNoMirror = errors.New("the topic is not a mirror")

// RaiseMirrorStart raises the log start offset of a mirror that this node leads, at most to the high watermark. Unlike
// DeleteRecords, it waits neither for the followers nor for a checkpoint, so a crash may undo it. It leaves a mirror
// with its own retention as it is.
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
	_, err = b.advanceStart(ctx, p, role.Epoch, to)
	return err
}
