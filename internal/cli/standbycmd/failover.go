package standbycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/text/human"
)

const standbyFailoverLong = `Makes standby topics writable without contacting the source. What has not been copied stays there,
until ottla standby failback saves it. If the source still works, use ottla standby promote.

Groups continue at the offsets of the last checkpoint. If the checkpoint is transactionally
consistent, which needs an Ottla source, the topics return to it; --keep-all keeps the later records
instead. Otherwise all copied records stay, and a transaction can be incomplete. If the copy went on
for more than 30 seconds after the checkpoint, or that is unknown, you must choose --keep-all or
--to-checkpoint.

The committed records that the failover discards are first saved in a file, which ottla produce
-i records reads. A rehearsal saves them only with --save, because the source keeps them.

A topic that needs an offline partition of this cluster stays a standby topic, and the others fail
over. The command waits for it until --wait has passed. A later run returns it to the same checkpoint.

New records get offsets far beyond those that the source can have used, so that a reader that keeps
its position elsewhere skips none of them. --reuse-offsets leaves no such gap.

--rehearse is for a test while the source is in use. Connectors and the other services stay paused,
and ottla standby discard removes what the test has written.`

// maxHeldBack is how long after its checkpoint records may have been copied that a failover discards by default. When
// a source is lost, the copy and the checkpoints end within seconds of each other.
const maxHeldBack = 30 * time.Second

func newStandbyFailover(h command.Host, c *command.Cluster) *cobra.Command {
	p := &standbyPromotion{h: h, cluster: c, req: standbyop.PromoteRequest{Failover: true}}
	var toCheckpoint bool
	cmd := p.command(&cobra.Command{
		Use:     "failover NAME",
		Short:   "Take over from a source that is lost",
		Long:    standbyFailoverLong,
		Example: "  ottla standby failover main\n  ottla standby failover main --execute",
	}, func(ctx context.Context, status standbyop.Status) error {
		if toCheckpoint && p.req.KeepAll {
			return command.UsageErrorf("--to-checkpoint excludes --keep-all")
		}
		if p.req.Rehearse && (len(p.req.Topics) > 0 || p.pair.KeepRetention) {
			return command.UsageErrorf("--rehearse excludes --topics and --keep-retention")
		}
		if p.req.Rehearse && p.file.path == "" {
			p.file.declined = true
		}
		if err := p.file.choose(p.pair.Name, "failover"); err != nil {
			return err
		}
		p.req.Save = !p.file.declined
		p.pair.Saver = &p.file
		defer p.file.discard()
		if !toCheckpoint && !p.req.KeepAll {
			p.req.MaxHeldBackMs = maxHeldBack.Milliseconds()
		}
		return p.failover(ctx, status)
	})
	cmd.Flags().BoolVar(&toCheckpoint, "to-checkpoint", false,
		"discard the records after the checkpoint, even if it was held back")
	cmd.Flags().BoolVar(&p.req.KeepAll, "keep-all", false,
		"keep the records after the checkpoint, even of incomplete transactions")
	cmd.Flags().BoolVar(&p.req.ReuseOffsets, "reuse-offsets", false, "continue without a gap in the offsets")
	cmd.Flags().BoolVar(&p.req.Rehearse, "rehearse", false, "fail over for a test, which ottla standby discard ends")
	p.file.addFlags(cmd, "the committed records after the checkpoint")
	return cmd
}

// failoverRow is a topic in the plan of a failover.
type failoverRow struct {
	Topic      string `json:"topic"`
	Partitions int32  `json:"partitions"`
	State      string `json:"state"`
	Beyond     int64  `json:"beyond_checkpoint" head:"after checkpoint"`
	Note       string `json:"note" show:"if-set"`
}

func (p *standbyPromotion) failover(ctx context.Context, status standbyop.Status) error {
	if status.ResponseAgeMs != nil && countMirrors(status) > 0 && !p.req.Rehearse {
		p.h.Warn("the source responded %s ago, and after a failover both clusters accept writes; "+
			"if it still works, use `%s standby promote %s`, or for a test --rehearse",
			wholeSeconds(*status.ResponseAgeMs), p.h.Name(), status.Name)
	}
	result, err := p.run(ctx)
	p.h.WarnEach(result.Warnings)
	p.file.report(p.h.Err)
	if isRefusal(err) {
		return p.refuse(err, func() error { return p.printFailover(status, result) })
	}
	if err != nil {
		return p.explainIncomplete(status, result, err)
	}
	if err := p.printFailover(status, result); err != nil || p.req.Execute {
		return err
	}
	return p.checkHeldBack(result.PromotePlan)
}

// explainIncomplete prints how far a failover has come before an error, and adds how to finish it.
func (p *standbyPromotion) explainIncomplete(status standbyop.Status, result standbyctl.Promotion, err error) error {
	promoted := countPromoted(result)
	if standbyctl.MayBePromoted(err) {
		if promoted > 0 {
			err = fmt.Errorf("%w\n%d of %d topics failed over so far", err, promoted, len(result.Topics))
		}
		return errors.Join(err, p.printUncertain(result))
	}
	gaveUp := errors.As(err, new(*standbyctl.GaveUpError))
	if !p.req.Execute || promoted == 0 && !gaveUp {
		return err
	}
	if p.form.IsText() {
		err = errors.Join(err, p.form.Print(p.h.Out, failoverRows(result.Topics)))
		printDiscarded(p.h.Out, result.PromotePlan)
	} else {
		err = errors.Join(err, p.form.Print(p.h.Out, []standbyctl.Promotion{result}))
	}
	outcome := fmt.Sprintf("%d of %s failed over", promoted, human.Count(len(result.Topics), "topic", "topics"))
	switch {
	case promoted == len(result.Topics):
		return fmt.Errorf(
			"%w\n%s. Their partitions accept writes as soon as they have a leader; see `%s cluster health`",
			err, outcome, p.h.Name())
	case !gaveUp:
		return fmt.Errorf("%w\n%s so far; the same command fails over the others", err, outcome)
	}
	return fmt.Errorf(
		"%w\n%s. Bring those partitions back (see `%s cluster health`), and run `%[3]s standby failover %s` "+
			"again with the same flags", err, outcome, p.h.Name(), status.Name)
}

// checkHeldBack returns an error for a plan whose execution the standby would reject.
func (p *standbyPromotion) checkHeldBack(plan standbyop.PromotePlan) error {
	for _, t := range plan.Topics {
		if p.req.MaxHeldBackMs <= 0 || t.HeldBackMs <= p.req.MaxHeldBackMs {
			continue
		}
		cause := "the checkpoint was held back while the copy of %s went on for %s"
		if t.HeldBackUnknown {
			cause = "a leader of %s has changed or restarted, so its copy may have gone on for up to %s after the checkpoint"
		}
		return command.ExitError(3, fmt.Errorf(cause+"; choose --keep-all or --to-checkpoint",
			t.Name, wholeSeconds(t.HeldBackMs)))
	}
	return nil
}

// printDiscarded lists what the promoted topics of a plan have lost, and reports whether that is anything.
func printDiscarded(w io.Writer, plan standbyop.PromotePlan) (found bool) {
	for _, t := range plan.Topics {
		if t.Promoted && t.Discarded > 0 {
			found = true
			fmt.Fprintf(w, "discarded %s of %s, copied after the checkpoint\n",
				human.Count(t.Discarded, "offset", "offsets"), t.Name)
		}
		if t.Promoted && len(t.Offline) > 0 {
			found = true
			fmt.Fprintf(w, "the offline partitions of %s discard what they have copied after the checkpoint\n", t.Name)
		}
	}
	return found
}

func failoverRows(topics []standbyop.PromotedTopic) []failoverRow {
	rows := make([]failoverRow, len(topics))
	for i, t := range topics {
		rows[i] = failoverRow{
			Topic:      t.Name,
			Partitions: t.Partitions,
			State:      stateOfPromoted(t),
			Beyond:     t.BeyondCheckpoint,
		}
		switch {
		case t.Left != "":
			rows[i].Note = "left: " + t.Left
		case len(t.Offline) > 0:
			rows[i].Note = "offline: " + human.Partitions(map[string][]int32{t.Name: t.Offline})
		case t.Torn:
			rows[i].Note = "transactions can be incomplete"
		}
	}
	return rows
}

func (p *standbyPromotion) printFailover(status standbyop.Status, result standbyctl.Promotion) error {
	if !p.req.Execute {
		defer p.h.PrintDryRun()
	}
	if !p.form.IsText() {
		return p.form.Print(p.h.Out, []standbyctl.Promotion{result})
	}
	if earlier := p.promotedEarlier(status, result); earlier != "" {
		fmt.Fprintf(p.h.Out, "nothing was changed: %s\n", earlier)
		if status.Fix != "" {
			p.h.WarnEach([]string{status.Cause + "; " + status.Fix})
		}
		return nil
	}
	if err := p.form.Print(p.h.Out, failoverRows(result.Topics)); err != nil {
		return err
	}
	if p.req.Execute && p.req.Rehearse {
		fmt.Fprintf(p.h.Out, "rehearsing a failover of %s; start test instances with this cluster's address\n",
			promotedCounts(result))
		fmt.Fprintf(p.h.Out, "nothing is copied until `%s standby discard %s`\n", p.h.Name(), status.Name)
		return nil
	}
	if p.req.Execute {
		if !printDiscarded(p.h.Out, result.PromotePlan) {
			fmt.Fprintln(p.h.Out, "discarded no copied records")
		}
		fmt.Fprintf(p.h.Out, "failed over %s; start the applications with this cluster's address\n",
			promotedCounts(result))
		fmt.Fprintf(p.h.Out, "when the source is back, keep clients away from it; if it is Ottla, "+
			"run `%s standby failback %s`\n", p.h.Name(), status.Name)
		return nil
	}
	printFailoverChoices(p.h, status, result.PromotePlan, p.req.KeepAll)
	if p.req.Rehearse {
		fmt.Fprintf(p.h.Out, "would be a rehearsal: nothing would be copied until `%s standby discard %s`\n",
			p.h.Name(), status.Name)
	}
	for _, reason := range result.Waiting {
		fmt.Fprintf(p.h.Out, "would wait: %s\n", output.Escape(reason))
	}
	return nil
}

// hasInstant reports whether the checkpoint is one instant of the topics that it does not leave out.
func hasInstant(status standbyop.Status) bool {
	return status.Checkpoint != nil && (status.Checkpoint.Instant || status.Checkpoint.OthersInstant)
}

func printFailoverChoices(h command.Host, status standbyop.Status, plan standbyop.PromotePlan, keepAll bool) {
	w := h.Out
	if plan.Done {
		fmt.Fprintln(w, "the topics have been promoted already")
		return
	}
	if !slices.ContainsFunc(plan.Topics, func(t standbyop.PromotedTopic) bool { return !t.Promoted && t.Left == "" }) {
		return // there is nothing to choose yet
	}
	var beyond int64
	var discarded int64 // a topic that the checkpoint lacks keeps its records
	var next int64
	for _, t := range plan.Topics {
		beyond += t.BeyondCheckpoint
		discarded += t.Discarded
		next = max(next, int64(t.NextOffset))
	}
	offsets := human.Count(discarded, "offset", "offsets")
	fmt.Fprintf(w, "checkpoint: %s\n", output.Escape(describeCheckpoint(status.Checkpoint)))
	switch {
	case plan.Instant:
		fmt.Fprintf(w,
			"would return to the checkpoint: transactions stay whole, and %s copied after it would be discarded\n",
			offsets)
		fmt.Fprintln(w,
			"--keep-all would keep those, but groups would read them again, and transactions could be incomplete")
	case status.Checkpoint == nil:
		fmt.Fprintln(w, "would keep all copied records: topics can be incomplete, and no group offsets are copied")
	case hasInstant(status) && !keepAll:
		fmt.Fprintf(w, "would return to the checkpoint, and discard %s copied after it; --keep-all would keep those\n",
			offsets)
		others := "the topics that the checkpoint lacks"
		if len(plan.Apart) > 0 {
			others = "the topics promoted earlier"
		}
		fmt.Fprintf(w, "the result would not be transactionally consistent: transactions with %s can be incomplete\n",
			others)
	default:
		fmt.Fprintf(w,
			"would keep the %s copied after the checkpoint: groups read them again, and transactions can be incomplete\n",
			human.Count(beyond, "offset", "offsets"))
		// This plan does not show whether all topics can return to the instant, so it promises nothing for that.
		if hasInstant(status) {
			fmt.Fprintln(w, "the plan without --keep-all shows the result of a return to the checkpoint")
		}
	}
	switch {
	case status.Lag != nil:
		fmt.Fprintf(w, "at its last response, the source had %s more\n", human.Count(*status.Lag, "offset", "offsets"))
	case status.ResponseAgeMs != nil:
		fmt.Fprintln(w, "some partitions are not being copied, so it is unknown how many more records the source has")
	default:
		fmt.Fprintln(w, "the source does not respond, so it is unknown how many more records it has")
	}
	if next > 0 {
		fmt.Fprintf(w, "new records would start after a gap, near offset %d; --reuse-offsets would leave none\n", next)
	} else {
		fmt.Fprintln(w, "new records would reuse offsets: a reader that keeps its position elsewhere can skip them")
	}
}
