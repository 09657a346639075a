package standbycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/text/human"
)

const standbyFailbackLong = `Returns promoted topics to their source, which must be Ottla. Run it on the promoted cluster as soon as
the source is back. Its steps are:

  1. Make the topics read-only in the source, and end their open transactions.
  2. Save the committed records that only the source has in a file, and sync that file.
  3. Remove those from the source, and make it the standby of this cluster. It copies what it lacks.
  4. Switch over to the source, as ottla standby promote does. This cluster is the standby again.

The plan counts the records that step 3 would remove. If the source gets records while the command
watches it for five seconds, the command refuses unless you pass --stop-writes.

Step 4 waits for the groups to stop. --no-switch ends before it, so that the applications keep
running; run the command again when they are to move.

The file has a line of JSON for each record, which ottla produce -i records reads. A file with other
contents is never replaced. The flags for the source are those of ottla standby promote.`

type standbyFailback struct {
	h       command.Host
	cluster *command.Cluster
	form    command.Output

	pair   standbyctl.Pair
	req    standbyctl.FailbackRequest
	source sourceFlags
	file   savedRecords
}

func newStandbyFailback(h command.Host, c *command.Cluster) *cobra.Command {
	b := &standbyFailback{h: h, cluster: c}
	cmd := &cobra.Command{
		Use:   "failback NAME",
		Short: "Return to the source after a failover, and save what only it has",
		Long:  standbyFailbackLong,
		Example: `  ottla standby failback main --no-switch --execute
  ottla standby failback main --save unreplicated.json --source-profile east --execute`,
		Args: command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := b.file.choose(args[0], "failback"); err != nil {
				return err
			}
			b.pair.Name = args[0]
			return withStandby(cmd.Context(), c, b.run)
		},
	}
	flags := cmd.Flags()
	b.file.addFlags(cmd, "the records that only the source has")
	flags.StringArrayVar(&b.req.Exclude, "exclude-topics", nil,
		"leave the topics that match this `regexp` as they are in both clusters")
	flags.BoolVar(&b.req.NoSwitch, "no-switch", false, "stop when the source has caught up as the standby")
	flags.DurationVar(&b.pair.Wait, "wait", defaultStandbyWait,
		"maximum `time` to wait for transactions, and for groups")
	flags.BoolVar(&b.req.StopWrites, "stop-writes", false, "go on although producers still write to the source")
	acceptFlags(cmd, &b.req.AcceptLoss, &b.req.AcceptRights)
	b.source.flags(cmd)
	command.ExecuteFlag(cmd, &b.req.Execute)
	b.form.AddFlag(cmd)
	return cmd
}

func (b *standbyFailback) run(ctx context.Context, standby *standbyctl.Cluster) error {
	b.pair.Standby = standby
	status, err := standby.Status(ctx, b.pair.Name)
	if err != nil {
		return err
	}
	closeClient, err := b.source.connect(ctx, b.h, b.cluster, &b.pair, status)
	if errors.Is(err, standbyctl.ErrUnsupported) {
		return fmt.Errorf("the source %s cannot be a standby, because it is not Ottla\n"+
			"Copy the topics back with MirrorMaker, as `%s connect mirror` does; see docs/users/mirroring.md",
			status.Source, b.h.Name())
	} else if err != nil {
		return err
	}
	defer closeClient()
	defer b.file.discard()

	progress := newStandbyProgress(b.h)
	b.pair.Observe = progress.show
	b.req.Saver = &b.file
	result, err := b.pair.Failback(ctx, b.req)
	progress.end()
	if len(result.Excluded) > 0 {
		b.h.Warn("these promoted topics are excluded, and stay as they are in both clusters: %s",
			strings.Join(result.Excluded, ", "))
	}
	b.h.WarnEach(result.Warnings)
	printStandbyEffects(b.h, result.Effects, "in the source")
	if result.Switch != nil {
		printStandbyEffects(b.h, result.Switch.Effects, "after the switch-over")
		b.h.WarnEach(result.Switch.Warnings)
	}
	if printErr := b.print(result, err == nil); printErr != nil {
		return errors.Join(err, printErr)
	}
	if errors.As(err, new(*standbyctl.OtherClusterError)) {
		return fmt.Errorf("%w\nCorrect the address with --source. If the source has lost its data, make the new "+
			"cluster a standby of this one: run `%s standby create %s --source %s --execute` there, and later "+
			"`%[2]s standby promote %[3]s`", err, b.h.Name(), b.pair.Name, b.pair.DefaultReverse[bootstrapServers])
	}
	err = b.explain(result, status.Source, err)
	if result.Switch != nil {
		return withPromotedRemedy(b.h, *result.Switch, err)
	}
	return err
}

func (b *standbyFailback) explain(result standbyctl.Failback, source string, err error) error {
	var reverse *standbyctl.ReverseError
	switch {
	case errors.As(err, new(*standbyctl.InUseError)):
		return command.ExitError(3,
			fmt.Errorf("nothing was changed, because %w\nA failback removes all that the source has got "+
				"since the failover. Move its producers here, or add --stop-writes. If the source has the records that count, "+
				"run `%s standby discard %s` instead", err, b.h.Name(), b.pair.Name))
	case errors.As(err, new(*standbyctl.RightsError)):
		return command.ExitError(3, fmt.Errorf("the source stays the standby, because %w\n%s", err, rightsRemedy))
	case isRefusal(err):
		return command.ExitError(3, fmt.Errorf("the source stays the standby, because %w\nAdd --accept-loss, or run "+
			"`%s standby promote %s --keep-retention` on the source", err, b.h.Name(), b.pair.Name))
	case !errors.As(err, &reverse):
		return withReadOnlyRemedy(b.h, err)
	case result.Switch != nil:
		return fmt.Errorf(
			"this cluster cannot become the standby again: %w\nTo pass another login, or --no-reverse, run "+
				"`%s standby promote %s` on the source", reverse.Err, b.h.Name(), b.pair.Name)
	case reverse.Unreachable:
		return fmt.Errorf("%w\nPass the address and a login for this cluster with --reverse-config", err)
	}
	return withProblems(b.h, fmt.Errorf(
		"%w\nCorrect that here or in the source, %s, or leave topics out with --exclude-topics", err, source))
}

// failbackOutput is the output of `standby failback` in other formats than text.
type failbackOutput struct {
	standbyctl.Failback
	// Saved is the number of records in the file, or null if this run has not written it.
	Saved *int64 `json:"saved"`
}

// failbackRow is a topic in the plan of a failback.
type failbackRow struct {
	Topic      string `json:"topic"`
	Partitions int32  `json:"partitions"`
	Action     string `json:"action"`
	Note       string `json:"note" show:"if-set"`
}

func newFailbackRow(t standbyctl.ReversedTopic) failbackRow {
	row := failbackRow{Topic: t.Name, Partitions: max(t.Partitions, t.SourcePartitions), Action: string(t.Action)}
	switch {
	case t.Action == standbyctl.CopyWhole:
		row.Note = "only this cluster has it"
	case t.Action == standbyctl.Leave:
		row.Note = "only the source has it"
	case t.Grows():
		row.Note = fmt.Sprintf("grows from %d partitions here, as it has in the source", t.Partitions)
	case t.Partitions > t.SourcePartitions:
		row.Note = fmt.Sprintf("grows from %d partitions in the source, as it has here", t.SourcePartitions)
	}
	return row
}

func (b *standbyFailback) print(result standbyctl.Failback, complete bool) error {
	if !b.form.IsText() {
		out := failbackOutput{Failback: result}
		if b.file.committed {
			out.Saved = &b.file.count
			b.file.report(b.h.Err)
		}
		if !complete && !result.Needed {
			return nil
		}
		return b.form.Print(b.h.Out, []failbackOutput{out})
	}
	if !result.Needed {
		if complete {
			fmt.Fprintf(b.h.Out, "standby %s has no promoted topic to return\n", b.pair.Name)
		}
		return nil
	}
	var rows []failbackRow
	rewinds := 0
	for _, t := range result.Topics {
		rows = append(rows, newFailbackRow(t))
		if t.Action == standbyctl.Rewind {
			rewinds++
		}
	}
	if err := b.form.Print(b.h.Out, rows); err != nil {
		return err
	}
	printRemoved(b.h.Out, result.Removed)
	b.file.report(b.h.Out)
	if complete {
		b.printOutcome(rewinds)
	}
	return nil
}

// printRemoved prints the counts of a plan, which are nil in a result.
func printRemoved(w io.Writer, removed map[string]int64) {
	if removed != nil && len(removed) == 0 {
		fmt.Fprintln(w, "would remove 0 records from the source")
	}
	for _, topic := range slices.Sorted(maps.Keys(removed)) {
		records := human.Count(removed[topic], "record", "records")
		fmt.Fprintf(w, "would remove %s of %s from the source\n", records, topic)
	}
}

func (b *standbyFailback) printOutcome(rewinds int) {
	w := b.h.Out
	switch {
	case b.req.Execute && b.req.NoSwitch:
		fmt.Fprintln(w,
			"the source is the standby of this cluster; to switch over, run the command without --no-switch")
	case b.req.Execute:
		fmt.Fprintln(w,
			"the source has the topics again, and this cluster is its standby; start the applications there")
	default:
		topics := human.Count(rewinds, "topic", "topics")
		if rewinds > 0 && b.file.declined {
			fmt.Fprintf(w, "would make %s read-only in the source, and remove what only it has\n", topics)
		} else if rewinds > 0 {
			fmt.Fprintf(w,
				"would make %s read-only in the source, save what only it has in %s, and remove that there\n",
				topics, b.file.path)
		}
		fmt.Fprintln(w, "would wait until the source has caught up as the standby of this cluster")
		if !b.req.NoSwitch {
			fmt.Fprintln(w, "would switch over to the source, and make this cluster its standby again")
		}
		b.h.PrintDryRun()
	}
}
