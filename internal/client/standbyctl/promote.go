package standbyctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
)

// Pair is a standby and its source.
type Pair struct {
	Name string
	// Standby is the cluster that has the standby, also if its topics have been promoted.
	Standby *Cluster
	// Source is an Ottla cluster, with an administrator's login. If it is nil, a promotion does not touch the source.
	Source *Cluster

	// NoReverse leaves the source read-only after a promotion, instead of making it the standby.
	NoReverse bool
	// Reverse has the client properties with which the source's brokers reach the other cluster. If it is nil, they keep
	// those that they have used before, and otherwise get DefaultReverse.
	Reverse, DefaultReverse map[string]string

	// Wait limits each wait for clients, transactions and leaders. It does not limit copying and saving.
	Wait    time.Duration
	Observe Observer
}

// Promotion is the plan or the result of Pair.Promote.
type Promotion struct {
	standbyop.PromotePlan
	// StopsWrites means that the source's topics are made read-only first.
	StopsWrites bool `json:"stops_writes"`
	// Reverses means that the source becomes the standby of the promoted topics, or is that already.
	Reverses bool `json:"reverses"`
}

// StillReadOnlyError means that a switch-over has failed, and has left topics of the source read-only.
type StillReadOnlyError struct {
	Topics []string
	// MayBePromoted means that they must stay so until the outcome of the promotion is known.
	MayBePromoted bool
	Err           error
}

func (e *StillReadOnlyError) Error() string { return e.Err.Error() }

func (e *StillReadOnlyError) Unwrap() error { return e.Err }

// UncertainError means that a request to promote has had no result, and may have taken effect.
type UncertainError struct{ Err error }

func (e *UncertainError) Error() string {
	return e.Err.Error() + "\nThe topics may have been promoted. Run the command again with the same flags"
}

func (e *UncertainError) Unwrap() error { return e.Err }

// MayBePromoted reports whether an error of Pair.Promote leaves it open if the topics have been promoted.
func MayBePromoted(err error) bool {
	var left *StillReadOnlyError
	return errors.As(err, new(*UncertainError)) || errors.As(err, &left) && left.MayBePromoted
}

// ReverseError means that the source cannot become the standby.
type ReverseError struct {
	Err error
	// Unreachable means that its brokers have not reached the other cluster, or not logged in.
	Unreachable bool
}

func (e *ReverseError) Error() string {
	return "the source cannot become the standby: " + e.Err.Error()
}

func (e *ReverseError) Unwrap() error { return e.Err }

// Promote plans a promotion or a failover, and with req.Execute repeats it until it is done. With a source, it is a
// switch-over: the topics are read-only there from the start, and writable again if it fails before their promotion.
func (p *Pair) Promote(ctx context.Context, req standbyop.PromoteRequest) (result Promotion, err error) {
	req.Name = p.Name
	execute := req.Execute
	req.Execute = false
	if result.PromotePlan, err = p.send(ctx, req, time.Now().Add(p.Wait)); err != nil {
		return result, err
	}
	run := &promotion{Pair: p, req: req, plan: result.PromotePlan}
	if p.Source != nil && !req.Failover {
		if err := run.prepare(ctx, &result); err != nil {
			return result, err
		}
	}
	if !execute {
		return result, nil
	}

	err = run.await(ctx)
	result.PromotePlan = run.plan
	result.Warnings = append(result.Warnings, run.warnings...)
	if err != nil {
		return result, run.undo(context.WithoutCancel(ctx), err)
	}
	if result.Reverses {
		return result, p.reverseAfterPromotion(ctx, &result)
	}
	return result, nil
}

// send makes one request of a promotion, and repeats it until a deadline while the cluster reports progress. An
// interrupt waits for the response to an execution, which decides what is undone.
func (p *Pair) send(
	ctx context.Context, req standbyop.PromoteRequest, deadline time.Time,
) (standbyop.PromotePlan, error) {
	goesOn := func() bool { return ctx.Err() == nil && time.Now().Before(deadline) }
	attempts := ctx
	if req.Execute {
		attempts = context.WithoutCancel(ctx)
	}
	return callWhile[standbyop.PromotePlan](attempts, p.Standby, WorkTime, standbyop.Promote, req, goesOn)
}

// A promotion is one run of Pair.Promote.
type promotion struct {
	*Pair
	req      standbyop.PromoteRequest // without Execute
	plan     standbyop.PromotePlan    // the latest
	warnings []string
	deadline time.Time // of await

	stopsWrites bool
	readOnly    []string // the topics that this run has asked the source to make so
	// uncertain means that a request to execute has had no response, so it may still take effect.
	uncertain bool
}

// unpromoted returns the topics of the plan that are still mirrors.
func (r *promotion) unpromoted() (names []string) {
	for _, t := range r.plan.Topics {
		if !t.Promoted {
			names = append(names, t.Name)
		}
	}
	return names
}

// prepare finds what would fail after the promotion, before any writes are stopped.
func (r *promotion) prepare(ctx context.Context, result *Promotion) error {
	s, err := r.survey(ctx)
	if err != nil {
		return err
	}
	r.stopsWrites = true
	result.StopsWrites = true
	if r.NoReverse {
		return nil
	}
	earlier, err := s.reversal(nil)
	if err != nil {
		return err
	}
	if name, found := s.firstWritable(earlier.named(Rewind)); found {
		r.warnings = append(r.warnings, fmt.Sprintf(
			"the source does not become the standby, because the promoted topic "+
				"%s accepts writes there; `ottla standby failback %s --no-switch` saves them first",
			name,
			r.Name,
		))
		result.Warnings = append(result.Warnings, r.warnings...)
		return nil
	}
	result.Reverses = true
	next, err := s.afterPromotion(r.unpromoted(), len(r.req.Topics) == 0).reversal(nil)
	if err != nil || !next.pending {
		return err
	}
	if len(next.conflicts) > 0 {
		return &ReverseError{Err: ProblemsError(next.conflicts)}
	}
	// The plan has problems as long as the topics are mirrors here.
	return r.checkReverse(ctx, &s, &next, onlyLogin)
}

// await returns when the topics accept writes. It executes only a plan that waits for nothing, so that it knows, for
// almost all the time, that the topics have not been promoted.
func (r *promotion) await(ctx context.Context) error {
	r.deadline = time.Now().Add(r.Wait)
	for !r.plan.Done {
		if err := r.stopWrites(ctx); err != nil {
			return err
		}
		if err := r.attempt(ctx); err != nil || r.plan.Done {
			return err
		}
		r.Observe.report(Progress{Step: Promote, Waiting: r.plan.Waiting})
		if time.Now().After(r.deadline) {
			waiting := r.plan.Waiting
			if len(waiting) == 0 {
				waiting = []string{"some partitions do not accept writes yet"}
			}
			return &GaveUpError{After: r.Wait, Waiting: waiting}
		}
		if err := retry.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
	return nil
}

// stopWrites also covers the topics that have become mirrors since the last call.
func (r *promotion) stopWrites(ctx context.Context) error {
	names := slices.DeleteFunc(r.unpromoted(), func(name string) bool { return slices.Contains(r.readOnly, name) })
	if !r.stopsWrites {
		return nil
	}
	if names = r.Source.withoutDeleted(ctx, names); len(names) == 0 {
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
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(r.readOnly, name) })
	r.readOnly = append(r.readOnly, names...)
	// A request that was abandoned could take effect after the one that undoes it.
	err := r.Source.SetReadOnly(context.WithoutCancel(ctx), names, true)
	if errclass.Denied(err) {
		r.readOnly = r.readOnly[:len(r.readOnly)-len(names)]
	}
	if err != nil {
		return fmt.Errorf("cannot make the source's topics read-only: %w", err)
	}
	return nil
}

func (r *promotion) attempt(ctx context.Context) error {
	if r.req.Failover {
		return r.execute(ctx)
	}
	known := len(r.plan.Topics)
	plan, err := r.send(ctx, r.req, r.deadline)
	if err != nil {
		return err
	}
	r.update(plan)
	if plan.Done || len(plan.Waiting) > 0 || len(plan.Topics) > known {
		return nil
	}
	return r.execute(ctx)
}

func (r *promotion) execute(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	r.Observe.report(Progress{Step: Promote})
	req := r.req
	req.Execute = true
	plan, err := r.send(ctx, req, r.deadline)
	if err != nil {
		r.uncertain = !errclass.Denied(err) && !errclass.Is(err, kerr.InvalidRequest, kerr.ResourceNotFound)
		return err
	}
	r.update(plan)
	return nil
}

// update keeps the plan that was executed, since later ones only tell whether the partitions accept writes.
func (r *promotion) update(plan standbyop.PromotePlan) {
	// If the response to the execution was lost, its repetition has found nothing left to discard.
	if plan.Checkpoint.IsZero() && len(plan.Topics) == len(r.plan.Topics) {
		for i, before := range r.plan.Topics {
			plan.Topics[i].Discarded = before.Discarded
		}
	}
	// That repetition describes nothing, not even the warnings. Nor does a part of a failover describe the earlier ones.
	isMirror := func(t standbyop.PromotedTopic) bool { return !t.Promoted }
	isRepetition := plan.Checkpoint.IsZero() && !slices.ContainsFunc(plan.Topics, isMirror)
	if isRepetition || r.req.Failover {
		addEarlierParts(&plan, r.plan)
	}
	if len(r.unpromoted()) > 0 || len(plan.Topics) != len(r.plan.Topics) {
		r.plan = plan
	}
	r.plan.Waiting = plan.Waiting
	r.plan.Done = plan.Done
}

// undo makes the topics that have not been promoted writable in the source again, and returns the cause.
func (r *promotion) undo(ctx context.Context, cause error) error {
	mirrors := r.unpromoted()
	names := slices.DeleteFunc(r.readOnly, func(name string) bool { return !slices.Contains(mirrors, name) })
	if len(names) == 0 {
		if r.uncertain && len(mirrors) > 0 {
			return &UncertainError{Err: cause}
		}
		return cause
	}
	if r.uncertain {
		return &StillReadOnlyError{Topics: names, MayBePromoted: true, Err: cause}
	}
	// Another run may have promoted them. If the standby does not respond, the source is the only cluster left.
	if states, err := r.Standby.States(ctx); err == nil {
		names = slices.DeleteFunc(names, func(name string) bool { return states[name].State == mirror.Promoted })
	}
	r.Observe.report(Progress{Step: AllowWrites})
	names = r.Source.withoutDeleted(ctx, names)
	if err := r.Source.SetReadOnly(ctx, names, false); err != nil {
		return &StillReadOnlyError{Topics: names, Err: errors.Join(cause, err)}
	}
	return cause
}

// reverseAfterPromotion discards no record: the source has been read-only since before the copy ended.
func (p *Pair) reverseAfterPromotion(ctx context.Context, result *Promotion) error {
	s, err := p.survey(ctx)
	if err != nil {
		return err
	}
	r, err := s.reversal(nil)
	if err != nil || !r.pending {
		return err
	}
	if name, found := s.firstWritable(r.named(Rewind)); found {
		return fmt.Errorf("topic %s accepts writes in the source; run `ottla standby failback %s --no-switch`",
			name, p.Name)
	}
	// The source cannot copy a topic that it has deleted while it can still undelete that. The others must not wait.
	r.optional = r.named(CopyWhole)
	err = p.reverse(ctx, &s, &r, refusal{p.Name})
	if len(r.skipped) > 0 {
		result.Warnings = append(result.Warnings, fmt.Sprintf(
			"the source does not copy these topics yet: %s; `ottla standby status %s` there shows why",
			strings.Join(r.skipped, ", "), p.Name))
	}
	return err
}
