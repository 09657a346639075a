package standbyctl

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// A Saver keeps the records that a failback removes from the former source.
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
	// Warnings is a released key of the JSON output. At present, all warnings are in Switch.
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
	if !req.Execute {
		return result, p.planReverse(ctx, &s, &r)
	}

	if r.pending {
		p.Observe.report(Progress{Step: StopWrites})
		if err := p.Source.SetReadOnly(ctx, r.named(Rewind), true); err != nil {
			return result, fmt.Errorf("cannot make the source's topics read-only: %w", err)
		}
		if err := p.reverse(ctx, &s, &r, req.Saver); err != nil && !p.isReversed(ctx, req.Exclude) {
			return result, err
		}
	}
	if _, err := p.Source.AwaitCopy(ctx, p.Name, p.Observe); err != nil || req.NoSwitch {
		return result, err
	}
	promotion, err := p.switched().Promote(ctx, standbyop.PromoteRequest{Execute: true})
	result.Switch = &promotion
	return result, err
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
	return &Pair{Name: p.Name, Standby: p.Source, Source: p.Standby, Wait: p.Wait, Observe: observe}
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

// reverseRequest returns the request for the opposite standby, without the offsets of the topics to adopt.
func (p *Pair) reverseRequest(s *survey, r *reversal) standbyop.CreateRequest {
	d := r.definition
	d.Client = p.Reverse
	if d.Client == nil && s.opposite == nil {
		d.Client = p.DefaultReverse
	}
	return standbyop.CreateRequest{Standby: d, Adopt: map[string][]model.Offset{}, Optional: r.optional}
}

// planReverse returns what would keep a reversal from succeeding.
func (p *Pair) planReverse(ctx context.Context, s *survey, r *reversal) error {
	switch {
	case !r.pending:
		return nil
	case len(r.conflicts) > 0:
		return &ReverseError{Err: ProblemsError(r.conflicts)}
	case slices.ContainsFunc(r.topics, ReversedTopic.Grows): // until then, the plan has that problem
		return p.checkReverse(ctx, s, r, onlyLogin)
	}
	return p.checkReverse(ctx, s, r, wholePlan)
}

// A scrutiny is what checkReverse checks.
type scrutiny int

const (
	onlyLogin scrutiny = iota // that the former source's brokers reach this cluster
	wholePlan
)

// checkReverse plans the opposite standby, as if nothing of the topics to rewind could be kept.
func (p *Pair) checkReverse(ctx context.Context, s *survey, r *reversal, check scrutiny) error {
	req := p.reverseRequest(s, r)
	for _, t := range r.topics {
		if t.Action == Rewind {
			req.Adopt[t.Name] = make([]model.Offset, t.SourcePartitions)
		}
	}
	plan, err := p.Source.Create(ctx, req)
	switch {
	case plan.SourceID == s.here.id && (err == nil || check == onlyLogin):
		return nil
	case plan.SourceID == s.here.id:
		return &ReverseError{Err: err}
	case plan.SourceID != "":
		err = fmt.Errorf("its brokers reach cluster %s instead of %s", plan.SourceID, s.here.id)
	}
	return &ReverseError{Err: err, Unreachable: ctx.Err() == nil}
}

// reverse makes the former source, in which the topics to rewind are read-only, the standby.
func (p *Pair) reverse(ctx context.Context, s *survey, r *reversal, saver Saver) error {
	if len(r.conflicts) > 0 {
		return &ReverseError{Err: ProblemsError(r.conflicts)}
	}
	if err := p.addPartitions(ctx, r.topics); err != nil {
		return err
	}
	// A save can take long. A switch-over has none, and has checked the login before it stopped the writes.
	if _, isSwitchOver := saver.(refusal); !isSwitchOver {
		if err := p.checkReverse(ctx, s, r, wholePlan); err != nil {
			return err
		}
	}
	logs, err := p.settle(ctx, r.named(Rewind))
	if err != nil {
		return err
	}
	var there, here clusterTopic
	for i := range logs {
		if logs[i].Partition == 0 {
			there = p.Source.topic(logs[i].Topic)
			here = p.Standby.topic(logs[i].Topic)
		}
		logs[i].there = there
		logs[i].here = here
		logs[i].handover, logs[i].copied = s.handover(logs[i].Topic, logs[i].Partition)
	}
	if err := p.compare(ctx, logs); err != nil {
		return err
	}
	if err := p.save(ctx, logs, saver); err != nil {
		return err
	}

	p.Observe.report(Progress{Step: Adopt})
	req := p.reverseRequest(s, r)
	req.Execute = true
	for _, l := range logs {
		// The transactions that are open at the handover can have another outcome here, on which compaction and uploads
		// may have relied.
		req.Adopt[l.Topic] = append(req.Adopt[l.Topic], min(model.Offset(l.agreed), l.handover.Stable))
	}
	plan, err := p.Source.Create(ctx, req)
	if err != nil {
		return &ReverseError{Err: err}
	}
	for _, t := range plan.Topics {
		if t.Action == standbyop.ActionSkip && slices.Contains(r.optional, t.Name) {
			r.skipped = append(r.skipped, t.Name)
		}
	}
	return nil
}

// addPartitions gives the promoted topics the partitions that the former source has added, since it cannot lose them.
func (p *Pair) addPartitions(ctx context.Context, topics []ReversedTopic) error {
	for _, t := range topics {
		if !t.Grows() {
			continue
		}
		if err := p.Standby.growTopic(ctx, t.Name, t.SourcePartitions); err != nil {
			return fmt.Errorf("topic %s needs %d partitions, as in the source: %w", t.Name, t.SourcePartitions, err)
		}
	}
	return nil
}

// A refusal is the Saver of a run that has no place for records.
type refusal struct{ standby string }

func (r refusal) Add(record *kgo.Record) error {
	return fmt.Errorf("only the source has the record at offset %d; `ottla standby failback %s --no-switch` saves it",
		record.Offset, r.standby)
}

func (refusal) Commit() error { return nil }
