package standbyctl

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// This file keeps a switch-over from leaving both clusters writable, whatever other commands run. A run requests a
// promotion only while it has a mirror.Hold on the source's topics, and removes its hold only if none of its requests
// can have promoted them.

// StillReadOnlyError means that a switch-over has failed, and has left topics of the source read-only.
type StillReadOnlyError struct {
	Topics []string
	// MayBePromoted means that they must stay so until the outcome of the promotion is known.
	MayBePromoted bool
	// HeldByOther means that another command holds them, which may still be running.
	HeldByOther bool
	Err         error
}

func (e *StillReadOnlyError) Error() string { return e.Err.Error() }

func (e *StillReadOnlyError) Unwrap() error { return e.Err }

func newHold() mirror.Hold { return mirror.Hold{ID: rand.Text()} }

// Release makes topics writable, whichever commands hold them. Without force, it fails if the other cluster may have
// promoted one.
func (c *Cluster) Release(ctx context.Context, topics []string, force bool) error {
	_, err := c.unhold(ctx, topics, mirror.HoldChange{Force: force})
	return err
}

func (c *Cluster) hold(ctx context.Context, topics []string, change mirror.HoldChange) error {
	_, err := c.setReadOnly(ctx, standbyop.ReadOnlyRequest{Topics: topics, ReadOnly: true, HoldChange: change})
	return err
}

func (c *Cluster) unhold(ctx context.Context, topics []string, change mirror.HoldChange) (stillHeld []string, _ error) {
	return c.setReadOnly(ctx, standbyop.ReadOnlyRequest{Topics: topics, HoldChange: change})
}

func (c *Cluster) setReadOnly(ctx context.Context, req standbyop.ReadOnlyRequest) (readOnly []string, _ error) {
	if len(req.Topics) == 0 {
		return nil, nil
	}
	resp, err := call[standbyop.ReadOnlyResponse](ctx, c, WorkTime, standbyop.SetReadOnly, req)
	return resp.ReadOnly, err
}

func (r *promotion) isHeld(topic string) bool { return r.held[topic] }

// heldMirrors returns the topics that the run holds, and has not seen promoted. The plan can lack one, while the standby
// replaces the copy of a recreated topic.
func (r *promotion) heldMirrors() []string {
	held := maps.Clone(r.held)
	maps.DeleteFunc(held, func(_ string, isHeld bool) bool { return !isHeld })
	for _, t := range r.plan.Topics {
		if t.Promoted {
			delete(held, t.Name)
		}
	}
	return slices.Sorted(maps.Keys(held))
}

// stopWrites also covers the topics that have become mirrors since the last call.
func (r *promotion) stopWrites(ctx context.Context) error {
	if r.held == nil {
		return nil
	}
	names := r.Source.withoutDeleted(ctx, slices.DeleteFunc(r.unpromoted(), r.isHeld))
	if len(names) == 0 {
		return ctx.Err()
	}
	r.Observe.report(Progress{Step: StopWrites})
	if err := r.stopSourceConnectors(ctx, names); err != nil {
		return err
	}
	return r.makeReadOnly(ctx, names)
}

// makeReadOnly skips the topics that this run has asked for before.
func (r *promotion) makeReadOnly(ctx context.Context, names []string) error {
	names = slices.DeleteFunc(slices.Clone(names), r.isHeld)
	// An abandoned request could take effect after the request that undoes it.
	err := r.Source.hold(context.WithoutCancel(ctx), names, mirror.HoldChange{Hold: r.hold})
	for _, name := range names {
		r.held[name] = !errclass.Denied(err)
	}
	if err != nil {
		return fmt.Errorf("cannot make the source's topics read-only: %w", err)
	}
	return nil
}

// confirmHold fails if the topics have been released since the run made them read-only. Otherwise the source's
// controller marks the hold in the same step, so that `ottla standby release` refuses from then on.
func (r *promotion) confirmHold(ctx context.Context) error {
	if r.held == nil {
		return nil
	}
	r.hold.Promoting = true
	names := r.Source.withoutDeleted(ctx, r.heldMirrors())
	return r.Source.hold(ctx, names, mirror.HoldChange{Hold: r.hold, IfHeld: true})
}

// undo removes the run's hold from the topics that have not been promoted, and returns the cause.
func (r *promotion) undo(ctx context.Context, cause error) error {
	names := r.heldMirrors()
	if len(names) == 0 {
		if r.uncertain && len(r.unpromoted()) > 0 {
			return &UncertainError{Err: cause}
		}
		return cause
	}
	if r.uncertain {
		return &StillReadOnlyError{Topics: names, MayBePromoted: true, Err: cause}
	}
	// A failover, which has no hold, may have promoted them. If the standby does not respond, the source is the only
	// cluster left.
	if states, err := r.Standby.States(ctx); err == nil {
		names = slices.DeleteFunc(names, func(name string) bool {
			return states[name].State == mirror.Promoted && !states[name].Rehearsal
		})
	}
	r.Observe.report(Progress{Step: AllowWrites})
	names = r.Source.withoutDeleted(ctx, names)
	stillHeld, err := r.Source.unhold(ctx, names, mirror.HoldChange{Hold: r.hold})
	switch {
	case err != nil:
		return &StillReadOnlyError{Topics: names, Err: errors.Join(cause, err)}
	case len(stillHeld) > 0:
		return &StillReadOnlyError{Topics: stillHeld, HeldByOther: true, Err: cause}
	}
	return cause
}
