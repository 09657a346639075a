package standbycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/text/human"
)

const standbyPromoteLong = `Makes standby topics writable, with nothing lost or repeated. It waits until the source gets no more
writes, has no open transaction, the groups have no members there, and everything has been copied.
So stop the applications, run the command, and start them with this cluster's address.

If the source is Ottla, the command first makes the topics read-only there, and afterwards makes the
source the standby of this cluster. If it gives up or is interrupted before the promotion, the topics
become writable there again. That takes an administrator's login to the source, unless it has no
authentication. If this cluster has, --reverse-config has the login that the source's brokers store.

With any other source, stop the producers yourself, or deny Write to User:* there.`

// standbyPromotion is a run of promote or failover.
type standbyPromotion struct {
	h       command.Host
	cluster *command.Cluster
	form    command.Output

	pair     standbyctl.Pair
	req      standbyop.PromoteRequest
	source   sourceFlags
	noSource bool
	file     savedRecords // of a failover
}

// command completes cmd with the flags that promote and failover share, and makes it call do.
func (p *standbyPromotion) command(
	cmd *cobra.Command, do func(context.Context, standbyop.Status) error,
) *cobra.Command {
	cmd.Args = command.Arguments(1, 1)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if p.noSource && p.source.isSet() {
			return command.UsageErrorf("--no-source excludes the other flags for the source")
		}
		if p.pair.KeepRetention && p.req.AcceptLoss {
			return command.UsageErrorf("--keep-retention excludes --accept-loss")
		}
		return withStandby(cmd.Context(), p.cluster, func(ctx context.Context, standby *standbyctl.Cluster) error {
			p.pair.Name = args[0]
			p.pair.Standby = standby
			status, err := standby.Status(ctx, p.pair.Name)
			if err != nil {
				return err
			}
			return do(ctx, status)
		})
	}
	topicsFlag(cmd, &p.req.Topics)
	cmd.Flags().DurationVar(&p.pair.Wait, "wait", defaultStandbyWait, "maximum `time` to wait before giving up")
	acceptFlags(cmd, &p.req.AcceptLoss, &p.req.AcceptRights)
	cmd.Flags().BoolVar(&p.pair.KeepRetention, "keep-retention", false,
		"replace the standby's own topic configs with the source's where they keep less")
	command.ExecuteFlag(cmd, &p.req.Execute)
	p.form.AddFlag(cmd)
	return cmd
}

func (p *standbyPromotion) run(ctx context.Context) (standbyctl.Promotion, error) {
	progress := newStandbyProgress(p.h)
	p.pair.Observe = progress.show
	result, err := p.pair.Promote(ctx, p.req)
	progress.end()
	printPromotionEffects(p.h, result, "here")
	return result, err
}

func newStandbyPromote(h command.Host, c *command.Cluster) *cobra.Command {
	p := &standbyPromotion{h: h, cluster: c}
	cmd := p.command(&cobra.Command{
		Use:   "promote NAME",
		Short: "Switch over to this cluster, with nothing lost or repeated",
		Long:  standbyPromoteLong,
		Example: `  ottla standby promote main --topics 'orders.*'
  ottla standby promote main --source-profile east --reverse-config reader.properties --execute`,
	}, p.promote)
	p.source.flags(cmd)
	cmd.Flags().BoolVar(&p.noSource, "no-source", false, "do not connect to the source; you stop its writes yourself")
	cmd.Flags().BoolVar(&p.pair.NoReverse, "no-reverse", false, "leave the source read-only, and not a standby")
	return cmd
}

func (p *standbyPromotion) promote(ctx context.Context, status standbyop.Status) error {
	closeClient, err := p.connect(ctx, status)
	if err != nil {
		return err
	}
	defer closeClient()
	if p.pair.Source == nil && p.req.Execute && !status.Definition.Ended {
		printHowToStopWrites(p.h.Err, status.Source)
	}
	result, err := p.run(ctx)
	p.h.WarnEach(result.Warnings)
	if isRefusal(err) {
		return p.refuse(err, func() error { return p.print(status, result, false) })
	}
	if standbyctl.MayBePromoted(err) {
		return errors.Join(p.explain(err, "the topics may have been promoted"), p.printUncertain(result))
	}
	if err == nil {
		return p.print(status, result, true)
	}
	if !p.req.Execute || !isPromoted(result) {
		return p.explain(err, outcomeOf(result))
	}
	// The text tells the user to start the applications, which is too early until the partitions accept writes.
	if result.Done || !p.form.IsText() {
		if printErr := p.print(status, result, false); printErr != nil {
			return errors.Join(err, printErr)
		}
	}
	return withPromotedRemedy(p.h, result, p.explain(err, outcomeOf(result)))
}

func countPromoted(result standbyctl.Promotion) (promoted int) {
	for _, t := range result.Topics {
		if t.Promoted {
			promoted++
		}
	}
	return promoted
}

// isPromoted reports whether the standby has confirmed the promotion of all topics of a result.
func isPromoted(result standbyctl.Promotion) bool {
	return result.Done || len(result.Topics) > 0 && countPromoted(result) == len(result.Topics)
}

// outcomeOf describes how far a switch-over that has failed is known to have come.
func outcomeOf(result standbyctl.Promotion) string {
	if isPromoted(result) {
		return "the topics are promoted"
	}
	return "nothing has been promoted"
}

// withPromotedRemedy adds what is left to do to the error of a switch-over that has promoted its topics. Without that,
// the user would take the failure for one that has changed nothing, and return to the source.
func withPromotedRemedy(h command.Host, result standbyctl.Promotion, err error) error {
	hasRemedy := errors.As(err, new(*standbyctl.ReverseError))
	if err == nil || hasRemedy || !isPromoted(result) {
		return err
	}
	remedy := "The topics have been promoted, so do not use or release them in the cluster that has handed them over."
	if !result.Done {
		remedy += fmt.Sprintf(" Their partitions accept writes as soon as the new leaders are ready; "+
			"see `%s cluster health` on their cluster.", h.Name())
	}
	return fmt.Errorf("%w\n%s Run the command again with the same flags to finish", err, remedy)
}

// connect leaves the pair without a source if that is not Ottla, or if it cannot be used and no flag has asked for it.
func (p *standbyPromotion) connect(ctx context.Context, status standbyop.Status) (closeClient func(), _ error) {
	if p.noSource {
		return func() {}, nil
	}
	attempt := ctx
	if !p.source.isSet() {
		var cancel context.CancelFunc
		attempt, cancel = context.WithTimeout(ctx, sourceProbeTimeout)
		defer cancel()
	}
	closeClient, err := p.source.connect(attempt, p.h, p.cluster, &p.pair, status)
	isOttla := hasInstant(status)
	switch {
	case err == nil:
		return closeClient, nil
	case errors.Is(err, standbyctl.ErrUnsupported):
	case p.source.isSet() || ctx.Err() != nil:
		return nil, err
	case isOttla:
		return nil, fmt.Errorf("%w\nTo stop the source's writes, pass an administrator's login "+
			"with --source-config or --source-profile, or stop the writes yourself and pass --no-source. If the source "+
			"is lost, use `%s standby failover`", err, p.h.Name())
	default:
		p.h.Warn("this machine cannot use the source %s without a login; if it is Ottla, --source-config lets "+
			"the command stop its writes", status.Source)
	}
	return func() {}, nil
}

func printHowToStopWrites(w io.Writer, source string) {
	fmt.Fprintln(w,
		"this command does not stop writes to the source: stop the producers, or add this ACL there for each topic:")
	fmt.Fprintf(w, "  ottla acl add --deny --principal 'User:*' --operation write --topic TOPIC -b %s\n", source)
	fmt.Fprintln(w, "on a topic that has no ACL yet, that also denies reads; see docs/users/standby.md")
	fmt.Fprintln(w, "the promoted topics do not get that ACL, so the command then needs --accept-rights")
}

// explain adds the remedy to an error of a promotion. outcome is how far that has come.
func (p *standbyPromotion) explain(err error, outcome string) error {
	var reverse *standbyctl.ReverseError
	switch {
	case errors.As(err, &reverse) && reverse.Unreachable:
		return fmt.Errorf(
			"%s; %w\nPass the address and a login for this cluster with --reverse-config, or --no-reverse",
			outcome, err)
	case reverse != nil:
		return withProblems(p.h, fmt.Errorf("%s; %w\nCorrect that and run the command again, or pass --no-reverse",
			outcome, err))
	case errclass.Denied(err) && p.pair.Source != nil:
		return fmt.Errorf("%w\nThe command needs Alter on both clusters; see --source-config and --no-source", err)
	}
	return withReadOnlyRemedy(p.h, err)
}

// promotedRow is a topic in the plan of a promotion.
type promotedRow struct {
	Topic      string `json:"topic"`
	Partitions int32  `json:"partitions"`
	State      string `json:"state"`
}

func stateOfPromoted(t standbyop.PromotedTopic) string {
	if t.Promoted {
		return "promoted"
	}
	return "mirroring"
}

func (p *standbyPromotion) print(status standbyop.Status, result standbyctl.Promotion, complete bool) error {
	if !p.req.Execute {
		defer p.h.PrintDryRun()
	}
	if !p.form.IsText() {
		return p.form.Print(p.h.Out, []standbyctl.Promotion{result})
	}
	w := p.h.Out
	if p.req.Execute {
		if earlier := p.promotedEarlier(status, result); earlier != "" {
			fmt.Fprintln(w, earlier)
		} else {
			fmt.Fprintf(w, "promoted %s; start the applications with this cluster's address\n", promotedCounts(result))
		}
		if result.Reverses && complete {
			fmt.Fprintln(w, "the source is now the standby of this cluster")
		}
		return nil
	}
	rows := make([]promotedRow, len(result.Topics))
	for i, t := range result.Topics {
		rows[i] = promotedRow{Topic: t.Name, Partitions: t.Partitions, State: stateOfPromoted(t)}
	}
	if err := p.form.Print(w, rows); err != nil {
		return err
	}
	if result.StopsWrites {
		fmt.Fprintln(w, "would make the topics read-only in the source")
	} else if !result.Done {
		printHowToStopWrites(w, status.Source)
	}
	for _, reason := range result.Waiting {
		fmt.Fprintf(w, "would wait: %s\n", output.Escape(reason))
	}
	fmt.Fprintf(w, "would promote %s\n", promotedCounts(result))
	if result.Reverses {
		fmt.Fprintln(w, "would make the source the standby of this cluster")
	}
	return nil
}

// printUncertain prints the plan of a promotion or failover whose execution has had no result.
func (p *standbyPromotion) printUncertain(result standbyctl.Promotion) error {
	if !p.form.IsText() {
		return p.form.Print(p.h.Out, []standbyctl.Promotion{result})
	}
	rows := failoverRows(result.Topics)
	plain := make([]promotedRow, len(rows))
	for i, t := range result.Topics {
		if !t.Promoted {
			rows[i].State = "unknown"
		}
		plain[i] = promotedRow{Topic: t.Name, Partitions: t.Partitions, State: rows[i].State}
	}
	if !p.req.Failover {
		return p.form.Print(p.h.Out, plain)
	}
	defer printDiscarded(p.h.Out, result.PromotePlan)
	return p.form.Print(p.h.Out, rows)
}

func promotedCounts(result standbyctl.Promotion) string {
	return fmt.Sprintf("%s with the offsets of %s", human.Count(len(result.Topics), "topic", "topics"),
		human.Count(len(result.Groups), "group", "groups"))
}

// promotedEarlier describes a run that has found nothing to promote, or returns "". before is the status at its start.
func (p *standbyPromotion) promotedEarlier(before standbyop.Status, result standbyctl.Promotion) string {
	if !before.Definition.Ended && len(p.req.Topics) == 0 {
		return ""
	}
	if len(result.Topics) == 0 {
		return fmt.Sprintf("standby %s has ended, and has handed its topics over or lost them; see `%s standby status`",
			before.Name, p.h.Name())
	}
	topics := map[string]standbyop.TopicStatus{}
	for _, t := range before.Topics {
		topics[t.Name] = t
	}
	var since time.Time
	for _, planned := range result.Topics {
		t := topics[planned.Name]
		if t.State != mirror.Promoted {
			return ""
		}
		if t.Since.After(since) {
			since = t.Since
		}
	}
	return "the topics have been promoted in this cluster since " + since.UTC().Format(time.RFC3339)
}
