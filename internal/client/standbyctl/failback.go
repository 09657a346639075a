package standbyctl

import (
	"cmp"
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// A Saver keeps the records that a failback removes from the former source, or a failover or resync from the copy.
type Saver interface {
	// Add gets the records by topic, partition and offset. A run that repeats an interrupted one adds the same again.
	Add(*kgo.Record) error
	// Commit makes them durable. Nothing is removed before it has returned.
	Commit() error
}

// FailbackRequest describes a failback.
type FailbackRequest struct {
	// Exclude has regular expressions of topics that stay as they are in both clusters.
	Exclude []string
	// NoSwitch ends the failback when the former source has caught up.
	NoSwitch bool
	// StopWrites goes on although producers still write to the former source.
	StopWrites bool
	// AcceptLoss goes on although topics would keep their records for less time.
	AcceptLoss bool
	// AcceptRights goes on although clients would have rights that this cluster denies.
	AcceptRights bool
	// Saver is needed only with Execute.
	Saver   Saver
	Execute bool
}

// Failback is the plan or the result of Pair.Failback.
type Failback struct {
	Topics []ReversedTopic `json:"topics"`
	// Needed is false if this cluster has no promoted topic to return.
	Needed bool `json:"needed"`
	// Excluded has the promoted topics that are not returned, because a filter excludes them.
	Excluded []string `json:"excluded,omitempty"`
	// Removed is set in a plan. It has the number of committed records that only the former source has, by topic.
	Removed map[string]int64 `json:"removed,omitzero"`
	// Effects has what changes in the former source when it becomes the standby.
	standbyop.Effects
	Warnings []string `json:"warnings,omitempty"`
	// Switch is the result of the switch-over, if it has been tried.
	Switch *Promotion `json:"switch,omitempty"`
}

// Failback returns promoted topics to their former source, which must be Ottla. That cluster becomes the standby, and
// then is promoted in a switch-over, after which both have their first roles again.
func (p *Pair) Failback(ctx context.Context, req FailbackRequest) (result Failback, _ error) {
	s, err := p.survey(ctx)
	if err != nil {
		return result, err
	}
	if err := cmp.Or(p.checkReadable(ctx, s.promoted()), s.checkDirection()); err != nil {
		return result, err
	}
	r, err := s.reversal(req.Exclude)
	if err != nil {
		return result, err
	}
	result.Topics = append([]ReversedTopic{}, r.topics...)
	result.Excluded = r.excluded
	result.Needed = r.pending || len(r.named(Follow)) > 0 || s.isSwitchingBack()
	if !result.Needed {
		return result, nil
	}
	r.acceptLoss = req.AcceptLoss
	if req.Execute {
		err = p.takeOver(ctx, &s, &r, req)
	} else {
		err = p.planFailback(ctx, &s, &r, req, &result)
	}
	result.Effects = r.effects
	if err != nil || !req.Execute {
		return result, err
	}
	if _, err := p.Source.AwaitCopy(ctx, p.Name, p.Observe); err != nil || req.NoSwitch {
		return result, err
	}
	switchBack := standbyop.PromoteRequest{AcceptLoss: req.AcceptLoss, AcceptRights: req.AcceptRights, Execute: true}
	promotion, err := p.switched().Promote(ctx, switchBack)
	result.Switch = &promotion
	return result, err
}

// planFailback returns what would keep takeOver from succeeding.
func (p *Pair) planFailback(ctx context.Context, s *survey, r *reversal, req FailbackRequest, plan *Failback) error {
	if err := p.countRemoved(ctx, s, r.named(Rewind), plan); err != nil {
		return err
	}
	if err := p.planReverse(ctx, s, r); err != nil || req.StopWrites {
		return err
	}
	return p.checkUnused(ctx, s, r.named(Rewind))
}

// takeOver stops the writes to the former source, and makes it the standby.
func (p *Pair) takeOver(ctx context.Context, s *survey, r *reversal, req FailbackRequest) error {
	if !r.pending {
		return nil
	}
	if !req.StopWrites {
		if err := p.checkUnused(ctx, s, r.named(Rewind)); err != nil {
			return err
		}
	}
	p.Observe.report(Progress{Step: StopWrites})
	hold := newHold()
	hold.Promoting = true // this cluster accepts writes already
	if err := p.Source.hold(ctx, r.named(Rewind), mirror.HoldChange{Hold: hold}); err != nil {
		return fmt.Errorf("cannot make the source's topics read-only: %w", err)
	}
	if err := p.reverse(ctx, s, r, req.Saver); err != nil && !p.isReversed(ctx, req.Exclude) {
		return err
	}
	return nil
}

// isReversed reports whether the former source follows all promoted topics by now. The request of an interrupted run
// can take effect while the next run reads the logs that it rewinds. That run has saved their records before.
func (p *Pair) isReversed(ctx context.Context, exclude []string) bool {
	s, err := p.survey(ctx)
	if err != nil {
		return false
	}
	r, err := s.reversal(exclude)
	return err == nil && !r.pending && len(r.named(Follow)) > 0
}

// switched returns the pair in which the former source is the standby.
func (p *Pair) switched() *Pair {
	observe := func(progress Progress) {
		progress.Switched = true
		p.Observe.report(progress)
	}
	return &Pair{
		Name: p.Name, Standby: p.Source, Source: p.Standby,
		KeepRetention: p.KeepRetention, Wait: p.Wait, Observe: observe,
	}
}

// isSwitchingBack reports whether a switch-over to the former source has been begun and not completed.
func (s *survey) isSwitchingBack() bool {
	for name, here := range s.here.topics {
		if s.opposite != nil && here.State == mirror.ReadOnly && s.there.topics[name].Standby == s.status.Name {
			return true
		}
	}
	return false
}

// checkDirection rejects a failback on the cluster that another failback has made read-only, which would look like an
// interrupted switch back.
func (s *survey) checkDirection() error {
	for _, name := range s.names() {
		here := s.here.topics[name]
		there := s.there.topics[name]
		hasTakenOver := there.State == mirror.Promoted && there.Failover && there.Since.After(here.PromotedAt)
		if here.State == mirror.ReadOnly && hasTakenOver && s.isShared(name) {
			return fmt.Errorf("the other cluster, %s, has taken over topic %s in a failover; run the command there",
				s.status.Source, name)
		}
	}
	return nil
}
