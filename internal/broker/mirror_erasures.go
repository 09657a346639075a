package broker

import (
	"context"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/copies"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/metadata/operation"
)

// A standby repeats the erasures of its source (docs/internals/standby.md). This file has what the brokers of both
// clusters add for that.

// HoldMirrors makes consumers wait for the records of mirror topics, or ends that. A broker that has been down holds
// them until its cluster has applied what the source has erased meanwhile.
func (b *Broker) HoldMirrors(hold bool) { b.holdsMirrors.Store(hold) }

// isHeld reports whether a consumer must try again later, because of HoldMirrors.
func (p *Partition) isHeld() bool { return p.Topic.isMirror() && p.broker().holdsMirrors.Load() }

// EpochHistory returns the leader epochs of the whole log. It returns nil unless this node leads the partition in the
// given epoch, and knows the epochs of the uploaded offsets.
func (p *Partition) EpochHistory(current model.Epoch) *copies.History {
	if _, err := p.Lead(current); err != nil {
		return nil
	}
	if _, _, err := p.EpochEnd(0); err != nil {
		return nil
	}
	h := &copies.History{Start: p.StartOffset(), End: p.Log().EndOffset()}
	for _, e := range p.EpochStarts(p.Log()) {
		h.Epochs = append(h.Epochs, copies.EpochStart(e))
	}
	if _, err := p.Lead(current); err != nil { // the log may have been truncated meanwhile
		return nil
	}
	return h
}

// ChangeCopies asks the controller to store a standby's report, or to forget a standby. It checks no ACL.
func (b *Broker) ChangeCopies(ctx context.Context, change copies.Change) error {
	var result erasure.AddResult
	if err := b.askController(ctx, ottlatag.CopiesChange, change, &result); err != nil || result.Code == 0 {
		return err
	}
	return &operation.Error{Code: result.Code, Message: result.Message}
}
