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

	// KeepRetention gives the mirrors the source's values of the configs that would keep records for less time.
	KeepRetention bool
	// Saver is needed for a failover with Save, and optional for a resync.
	Saver Saver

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
	// Kept has the losses that Pair.KeepRetention avoids.
	Kept []standbyop.Loss `json:"kept,omitempty"`
}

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
	isSwitchOver := p.Source != nil && !req.Failover
	req.Reverses = isSwitchOver && !p.NoReverse
	run := &promotion{Pair: p, req: req, hold: newHold(), deadline: time.Now().Add(p.Wait)}
	req.Preview = true
	if isSwitchOver {
		req.Held = map[string]bool{} // the run will stop the source's writes, but holds no topic yet
	}
	if run.plan, err = run.send(ctx, req); err != nil {
		return result, err
	}
	result.PromotePlan = run.plan
	if isSwitchOver {
		if err := run.prepare(ctx, &result); err != nil {
			return result, err
		}
	}
	if req.RefusesRights(result.Effects) {
		return result, &RightsError{result.Effects}
	}
	if err := run.avoidLosses(ctx, &result, execute); err != nil || !execute {
		return result, err
	}
	if req.Save {
		if err := p.saveTails(ctx, run.plan.Tails); err != nil {
			return result, err
		}
		run.req.Saved = run.plan.Tails
	}

	err = run.await(ctx)
	run.plan.Effects = result.Effects // only the first plan has compared the clusters in full
	result.PromotePlan = run.plan
	result.Warnings = append(result.Warnings, run.warnings...)
	if err != nil {
		return result, run.undo(context.WithoutCancel(ctx), err)
	}
	if result.Reverses {
		return result, p.reverseAfterPromotion(ctx, &result, req.AcceptLoss)
	}
	return result, nil
}

// send makes one request of a promotion, and repeats it until the deadline while the cluster reports progress. An
// interrupt waits for the response to an execution, which decides what is undone.
func (r *promotion) send(ctx context.Context, req standbyop.PromoteRequest) (standbyop.PromotePlan, error) {
	goesOn := func() bool { return ctx.Err() == nil && time.Now().Before(r.deadline) }
	attempts := ctx
	if req.Execute {
		attempts = context.WithoutCancel(ctx)
	}
	// A broker can still be working on an attempt whose connection has failed, while it responds to the next attempt.
	observe := func(err error) { r.uncertain = r.uncertain || req.Execute && mayTakeEffect(err) }
	return callWhile[standbyop.PromotePlan](attempts, r.Standby, WorkTime, standbyop.Promote, req, goesOn, observe)
}

// mayTakeEffect reports whether an attempt has failed without a rejection.
func mayTakeEffect(err error) bool {
	return err != nil && !errclass.Denied(err) && !errclass.Is(err, kerr.InvalidRequest, kerr.ResourceNotFound)
}

// A promotion is one run of Pair.Promote.
type promotion struct {
	*Pair
	req      standbyop.PromoteRequest // without Execute
	plan     standbyop.PromotePlan    // the latest
	warnings []string
	deadline time.Time

	hold mirror.Hold
	// held has the topics on which the run has asked for its hold. It is nil if the run does not stop writes.
	held map[string]bool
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
	r.held = map[string]bool{}
	result.StopsWrites = true
	if r.NoReverse {
		return nil
	}
	if err := r.checkReadable(ctx, append(s.promoted(), r.unpromoted()...)); err != nil {
		return err
	}
	earlier, err := s.reversal(nil)
	if err != nil {
		return err
	}
	if name, found := s.firstWritable(earlier.named(Rewind)); found {
		r.warnings = append(r.warnings, fmt.Sprintf(
			"the source does not become the standby, because the promoted topic "+
				"%s accepts writes there; `ottla standby failback %s --no-switch` saves them first", name, r.Name))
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
	for range retry.Every(pollInterval).Loop(ctx) {
		if r.plan.Done {
			return nil
		}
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
	}
	return ctx.Err()
}

func (r *promotion) attempt(ctx context.Context) error {
	if r.req.Failover {
		return r.execute(ctx)
	}
	known := len(r.plan.Topics)
	plan, err := r.send(ctx, r.req)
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
	if err := r.confirmHold(ctx); err != nil {
		return err
	}
	req := r.req
	req.Held = r.held
	req.Execute = true
	plan, err := r.send(ctx, req)
	if err != nil {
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

// reverseAfterPromotion discards no record: the source has been read-only since before the copy ended.
func (p *Pair) reverseAfterPromotion(ctx context.Context, result *Promotion, acceptLoss bool) error {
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
	r.acceptLoss = acceptLoss
	err = p.reverse(ctx, &s, &r, refusal{p.Name})
	if err != nil && p.isReversed(ctx, nil) { // another operator's command has been faster
		return nil
	}
	if len(r.skipped) > 0 {
		result.Warnings = append(result.Warnings, fmt.Sprintf(
			"the source does not copy these topics yet: %s; `ottla standby status %s` there shows why",
			strings.Join(r.skipped, ", "), p.Name))
	}
	return err
}
