package standbysim

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/bubble"
)

const writableWithin = 5 * time.Second

// failOver loses the source, or only the link to it while its applications go on, and makes the standby take over.
func (w *world) failOver() {
	resident := w.standby.client() // a producer that the standby has had before
	defer resident.Close()
	w.awaitProducerID(resident)
	isDelayed := w.loseSource()
	disturbedRuns := pick(w, 0, 0, 1, 2)
	began := time.Now()
	plan := w.promoteByForce(disturbedRuns)
	probes := w.probe(w.standby, resident)
	if disturbedRuns == 0 {
		w.count(timedFailovers)
		if took := time.Since(began); took > writableWithin {
			w.violation("M6: the failover has taken %v", took)
		}
	}
	w.stopLoad(abruptly)
	w.swap()
	w.note("the failover has returned to an instant: %v; its checkpoint is of %v; %q",
		plan.Instant, plan.Checkpoint.Sub(w.report.start), plan.Warnings)
	switch {
	case !plan.Instant:
		w.count(keepingFailovers)
		w.locked(func() { w.keptAll = time.Now() })
	case isDelayed:
		w.count(delayedFailovers)
		fallthrough
	default:
		w.count(instantFailovers)
	}
	for _, topic := range plan.LeftOut {
		w.leftOut[topic] = time.Now()
	}
	w.readBeyondCopy(probes)
	leftAfter := w.report.start
	if plan.Checkpoint.After(leftAfter) {
		leftAfter = plan.Checkpoint
	}
	w.check(w.awaitView(w.source), leftAfter)
}

// loseSource reports whether a broker was delayed before.
func (w *world) loseSource() (isDelayed bool) {
	if isDelayed = w.oneIn(2); isDelayed {
		w.slowDown(pick(w, w.sites()...))
		bubble.Elapse(w.upTo(8 * time.Second))
	}
	w.note("DISASTER in %s", w.source.name)
	w.source.disturbances.Add(1)
	how := w.rng.IntN(3)
	if how < 2 {
		w.setCut(true)
	}
	if how > 0 {
		w.cutPower(w.source.Nodes...)
	}
	bubble.Elapse(pick(w, 0, w.upTo(4*time.Second)))
	return isDelayed
}

// promoteByForce returns the plan that a failover has carried out.
func (w *world) promoteByForce(disturbedRuns int) (plan standbyop.PromotePlan) {
	req := standbyop.PromoteRequest{Failover: true, KeepAll: w.oneIn(3), Execute: true}
	run := func(ctx context.Context, p *standbyctl.Pair) error {
		// Only a run that finds mirrors has a plan, and an interrupted one does not return it.
		dry := req
		dry.Execute = false
		planned, err := p.Promote(ctx, dry)
		if err != nil && strings.Contains(err.Error(), "--keep-all") {
			w.checkUnreachable(ctx, p, err)
			req.KeepAll = true
			dry.KeepAll = true
			planned, err = p.Promote(ctx, dry)
		}
		if err != nil {
			return err
		}
		if !planned.Topics[0].Promoted {
			plan = planned.PromotePlan
		}
		done, err := p.Promote(ctx, req)
		if err == nil && !done.Checkpoint.IsZero() {
			plan = done.PromotePlan
		}
		return err
	}
	w.take(step{name: failover, standby: w.standby, requests: 6, targets: []*site{w.standby}, run: run}, disturbedRuns)
	return plan
}

// checkUnreachable checks that a failover has a reason not to return to its checkpoint.
func (w *world) checkUnreachable(ctx context.Context, p *standbyctl.Pair, refusal error) {
	all, err := p.Standby.Describe(ctx, standbyop.StatusRequest{Name: standbyName, Partitions: true})
	w.lock.Lock()
	defer w.lock.Unlock()
	hasLost := slices.ContainsFunc(w.losses, func(x *loss) bool { return x.site == w.standby })
	if err == nil && !hasMissed(all[0]) && !hasLost {
		w.violation("M8: %v", refusal)
	}
}

// readBeyondCopy reads new records with a consumer that has seen all that the lost source has acknowledged.
func (w *world) readBeyondCopy(records []*kgo.Record) {
	positions := map[string]map[int32]kgo.Offset{}
	wanted := map[string]bool{}
	w.lock.Lock()
	for _, r := range records {
		var position int64
		for _, e := range w.entries {
			if e.partition == partitionOf(r) && e.site == w.standby && !e.acked.IsZero() {
				position = max(position, e.offset+1)
			}
		}
		if r.Topic == events { // a position below the log start is an error
			continue
		}
		if positions[r.Topic] == nil {
			positions[r.Topic] = map[int32]kgo.Offset{}
		}
		positions[r.Topic][r.Partition] = kgo.NewOffset().At(position)
		wanted[idOf(r)] = true
	}
	w.lock.Unlock()
	client := w.source.client(kgo.ConsumePartitions(positions), kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchIsolationLevel(pick(w, kgo.ReadCommitted(), kgo.ReadUncommitted())))
	defer client.Close()
	ctx, cancel := context.WithTimeout(w.ctx, 2*roundTimeout)
	defer cancel()
	for len(wanted) > 0 {
		fetches := client.PollFetches(ctx)
		if errs := fetches.Errors(); len(errs) > 0 {
			w.fatal("M7: a consumer at %v has not read the records %v: %v", positions, wanted, errs)
		}
		fetches.EachRecord(func(r *kgo.Record) { delete(wanted, idOf(r)) })
	}
	w.count(consumersBeyond)
}

// A saver keeps the IDs of the records that a failback has saved for good.
type saver struct {
	pending []string
	saved   map[string]bool
}

func (s *saver) Add(r *kgo.Record) error {
	s.pending = append(s.pending, idOf(r))
	return nil
}

func (s *saver) Commit() error {
	for _, id := range s.pending {
		s.saved[id] = true
	}
	return nil
}

// failBack lets the applications run in the promoted cluster, brings back the lost one, and makes that the standby. It
// may then switch over to it.
func (w *world) failBack() {
	w.startLoad()
	bubble.Elapse(w.upTo(4 * time.Second))
	if w.oneIn(4) {
		w.strike(w.source)
	}
	w.recoverSource()
	former := w.standby
	noSwitch := w.oneIn(2)
	if !noSwitch {
		w.endGroupSoon()
	}
	saved := map[string]bool{}
	run := func(ctx context.Context, p *standbyctl.Pair) error {
		req := standbyctl.FailbackRequest{NoSwitch: noSwitch, Saver: &saver{saved: saved}, Execute: true}
		_, err := p.Failback(ctx, req)
		return err
	}
	w.note("the failback will switch over: %v", !noSwitch)
	w.take(step{name: failback, standby: w.source, requests: 150, targets: w.sites(), run: run}, w.disturbedRuns())
	w.count(failbacks)
	w.checkSaved(former, saved)
	if !noSwitch {
		w.finishSwitch()
	}
	if noSwitch || w.oneIn(2) {
		w.audit()
	}
}

// recoverSource brings back the cluster that was lost.
func (w *world) recoverSource() {
	w.note("%s is back", w.standby.name)
	w.slowHost.Store(nil)
	w.setCut(false)
	if len(w.standby.running()) == 0 {
		w.standby.Start(w.standby.Nodes...)
	}
	w.awaitReplicas(w.standby)
	w.standby.disturbances.Add(1)
}
