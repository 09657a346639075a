package recordcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/deadletters"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/deadletter/dialect"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

const deadLettersLong = `Lists and returns dead letters: the copies of records that a share group, a sink connector, a
stream application or a Spring Kafka listener has given up. TOPIC is the dead-letter topic.`

const listLettersLong = `Lists the dead letters that have not been returned: partition, offset and time, the position of
the record that failed, the group or connector, and the error. 'ottla consume' shows their contents.`

const returnLettersLong = `Writes the records of dead letters back to the topics and partitions in which they failed, with
their key, value and own headers, and with the current time. Every group that reads such a topic
gets them again. Without filters, the command returns all dead letters that wait.

Without --execute, only the plan is printed: each target, its number of records, and the other
groups, connectors and views that will get them.

Each dead letter is returned once. After an interruption, run the same command again. A record
that fails again waits for the next run. If some dead letters cannot be returned, the command
returns the others, and the exit code is 1.`

// NewDeadLetters returns `ottla dead-letters`.
func NewDeadLetters(h command.Host) *cobra.Command {
	cmd := &cobra.Command{Use: "dead-letters", Short: "List dead letters, and return them", Long: deadLettersLong}
	return command.ClusterGroup(h, cmd, newListLetters, newReturnLetters)
}

// letterFlags are the flags that select dead letters.
type letterFlags struct {
	deadletters.Request
	positions   []string
	from, until string
	registry    string
	command.Output
}

func (f *letterFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVarP(&f.Group, "group", "g", "", "select the failures of the group or connector with this `name`")
	flags.StringVar(&f.Source, "source", "", "select the records that failed in this `topic`")
	flags.StringVar(&f.Error, "error", "", "select the failures whose message has this `text`, in any case")
	flags.StringSliceVar(&f.positions, "offset", nil,
		"select the dead letter at this `position`, as in 0:17 for partition 0, offset 17 (may be repeated)")
	flags.Int32SliceVarP(&f.Partitions, "partition", "p", nil, "select these `partitions` of TOPIC, as in 0,2")
	flags.StringVar(&f.from, "from", "",
		"first `position` in TOPIC: an offset, a date or time (UTC by default), or an age such as 10m or 7d")
	flags.StringVar(&f.until, "until", "", "`position` to stop before, in the same format as --from")
	flags.StringVar(&f.Where, "where", "", "select the dead letters that match this `filter`, as in 'ottla consume'")
	flags.StringVar(&f.KeyAs, "key-as", "", "`format` of keys for --where, such as json or hex (default: detected)")
	flags.StringVar(&f.ValueAs, "value-as", "", "`format` of values for --where (default: detected)")
	flags.StringVar(&f.registry, "registry", "",
		"`URL` of the schema registry (default: the profile's or the cluster's; environment: OTTLA_REGISTRY_URL)")
	f.AddFlag(cmd)
}

// parse completes the request.
func (f *letterFlags) parse(cmd *cobra.Command, h command.Host, c *command.Cluster, topic string) (err error) {
	f.Topic = topic
	// An unset variable in a script must not turn one dead letter into all of them.
	for _, name := range []string{"group", "source", "error", "offset", "from", "until", "where", "to"} {
		flag := cmd.Flags().Lookup(name)
		if flag == nil || !flag.Changed {
			continue
		}
		if strings.TrimSpace(flag.Value.String()) == "" || name == "offset" && len(f.positions) == 0 {
			return command.UsageErrorf("--%s needs a value", name)
		}
	}
	for _, text := range f.positions {
		position, err := deadletters.ParsePosition(text)
		if err != nil {
			return command.UsageErrorf("--offset: %w", err)
		}
		f.Positions = append(f.Positions, position)
	}
	now := time.Now()
	if f.From, err = deadletters.ParseBound(f.from, now); err != nil {
		return command.UsageErrorf("--from: %w", err)
	}
	if f.Until, err = deadletters.ParseBound(f.until, now); err != nil {
		return command.UsageErrorf("--until: %w", err)
	}
	switch {
	case isAfter(f.from, f.until):
		return command.UsageErrorf("--from %s is after --until %s", f.from, f.until)
	case f.Where == "":
		return nil
	}
	formats := []string{"text", "json", "hex", "registry", "protobuf", "msgpack", "cbor", "int", "float"}
	for _, format := range []string{f.KeyAs, f.ValueAs} {
		if format != "" && !slices.Contains(formats, format) {
			return command.UsageErrorf("invalid format %q: expected one of %s", format, strings.Join(formats, ", "))
		}
	}
	filter, err := parseWhere(cmd.Context(), h, command.Filtering{
		Filter:      f.Where,
		KeyFormat:   f.KeyAs,
		ValueFormat: f.ValueAs,
		Registry:    c.Endpoint(f.registry, serviceaddr.RegistryURLEnv),
	})
	if err == nil {
		f.Match = filter.Match
	}
	return err
}

// A letterAction is the work of a subcommand. It must clear the progress before it prints.
type letterAction func(context.Context, deadletters.Cluster, *output.Progress) error

// runE returns the RunE of a subcommand.
func (f *letterFlags) runE(h command.Host, c *command.Cluster, act letterAction) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		if err := f.parse(cmd, h, c, args[0]); err != nil {
			return err
		}
		progress := output.NewProgress(h.Err)
		defer progress.Clear()
		err := c.WithAdmin(cmd.Context(), func(ctx context.Context, a *admin.Client) error {
			return act(ctx, deadletters.Cluster{Admin: a, Connect: c.Client, Progress: progress.Log}, progress)
		})
		if denied, isDenied := errors.AsType[*deadletters.DeniedError](err); isDenied {
			return command.OnTopics("read,write,create", []string{denied.Topic}).Denial(err, denied.Error())
		}
		return err
	}
}

// listedLetter is a row of `dead-letters list`.
type listedLetter struct {
	Partition       int32           `json:"partition"`
	Offset          int64           `json:"offset"`
	Timestamp       human.Timestamp `json:"timestamp" head:"time"`
	Source          string          `json:"source,omitempty"`
	SourcePartition *int32          `json:"source_partition,omitempty" show:"wide"`
	SourceOffset    *int64          `json:"source_offset,omitempty" show:"wide"`
	Group           string          `json:"group,omitempty"`
	Dialect         string          `json:"dialect,omitempty" show:"wide"`
	Omitted         human.Bool      `json:"omitted" show:"wide"` // the dead letter lacks the record's contents
	Error           string          `json:"error,omitempty"`
	Returned        human.Bool      `json:"returned" show:"if-set"`
}

func newListLetters(h command.Host, c *command.Cluster) *cobra.Command {
	var f letterFlags
	cmd := &cobra.Command{
		Use:   "list TOPIC",
		Short: "List the dead letters that wait",
		Long:  listLettersLong,
		Example: `  ottla dead-letters list __dlq.jobs
  ottla dead-letters list __dlq.jobs --group workers --from 1h -o wide`,
		Args:              command.Arguments(1, 1),
		ValidArgsFunction: c.CompleteTopics(1),
	}
	cmd.RunE = f.runE(h, c, func(ctx context.Context, cluster deadletters.Cluster, progress *output.Progress) error {
		listing, err := cluster.List(ctx, f.Request)
		progress.Clear()
		if err != nil {
			return err
		}
		h.WarnOf("", listing.Findings)
		rows := make([]listedLetter, len(listing.Letters))
		for i, l := range listing.Letters {
			rows[i] = newListedLetter(l)
		}
		if len(rows) == 0 && f.IsText() {
			fmt.Fprintf(h.Err, "no dead letters wait; %d returned\n", listing.Returned)
		}
		if listing.Unchecked > 0 {
			err = fmt.Errorf("%s could not be checked against --where",
				human.Count(listing.Unchecked, "record", "records"))
		}
		return f.PrintPartial(h.Out, rows, err)
	})
	f.add(cmd)
	cmd.Flags().BoolVar(&f.Again, "all", false, "also list the dead letters that have been returned")
	return cmd
}

func newListedLetter(l *deadletters.Letter) listedLetter {
	row := listedLetter{
		Partition: l.At.Partition,
		Offset:    l.At.Offset,
		Timestamp: human.Timestamp(l.Time.UnixMilli()),
		Source:    l.Topic,
		Group:     l.Group,
		Dialect:   l.Dialect,
		Omitted:   l.Contents == dialect.Omitted,
		Error:     l.Error,
		Returned:  human.Bool(l.IsReturned),
	}
	if l.HasOrigin() {
		row.SourcePartition = &l.Partition
		row.SourceOffset = &l.Offset
	}
	return row
}

// returnFlags are the flags of `dead-letters return`.
type returnFlags struct {
	letterFlags
	execute, yes bool
}

func newReturnLetters(h command.Host, c *command.Cluster) *cobra.Command {
	var f returnFlags
	cmd := &cobra.Command{
		Use:   "return TOPIC",
		Short: "Write dead letters back to the topics in which they failed",
		Long:  returnLettersLong,
		Example: `  ottla dead-letters return __dlq.jobs --group workers
  ottla dead-letters return __dlq.jobs --offset 0:17 --execute
  ottla dead-letters return orders-dlt --error timeout --from 2h --execute
  ottla dead-letters return rejected --where 'value.city=Oslo' --to orders-retry --execute`,
		Args:              command.Arguments(1, 1),
		ValidArgsFunction: c.CompleteTopics(1),
	}
	cmd.RunE = f.runE(h, c, func(ctx context.Context, cluster deadletters.Cluster, progress *output.Progress) error {
		plan, err := cluster.Plan(ctx, f.Request)
		progress.Clear()
		if err != nil {
			return err
		}
		if err := f.printPlan(h, plan); err != nil || !f.execute {
			return err
		}
		if plan.Records() > 0 && !f.yes && finding.NeedsConfirmation(plan.Findings) {
			if err := h.Confirm(ctx); err != nil {
				return err
			}
		}
		result, err := plan.Execute(ctx)
		progress.Clear()
		return reportReturn(h, plan, result, err)
	})
	f.add(cmd)
	cmd.Flags().StringVar(&f.To, "to", "", "write the records to this `topic`, instead of the one in which they failed")
	cmd.Flags().BoolVar(&f.Again, "again", false, "also select the dead letters that have been returned")
	cmd.Flags().BoolVar(&f.Overwrite, "overwrite", false,
		"also return records that would replace a newer value of their key in a compacted topic")
	command.ExecuteFlag(cmd, &f.execute)
	command.YesFlag(cmd, &f.yes)
	return cmd
}

func (f *returnFlags) printPlan(h command.Host, plan *deadletters.Plan) (err error) {
	switch {
	case plan.Records() > 0:
		err = f.Print(h.Out, plan.Targets)
	case slices.ContainsFunc(plan.Findings, func(found finding.Finding) bool { return found.Level != finding.Note }):
		fmt.Fprintln(h.Err, "none of the dead letters can be returned")
	default:
		fmt.Fprintln(h.Err, "nothing to return")
	}
	for _, found := range plan.Findings {
		if found.Level == finding.Note {
			fmt.Fprintln(h.Err, output.Escape(found.String()))
		} else {
			h.WarnOf("", []finding.Finding{found})
		}
	}
	if !f.execute && plan.Records() > 0 {
		h.PrintDryRun()
	}
	return err
}

func reportReturn(h command.Host, plan *deadletters.Plan, result deadletters.Result, err error) error {
	if err != nil {
		return fmt.Errorf("stopped after %d of %d records: %w\nRun the same command again to continue",
			result.Returned, plan.Records(), err)
	}
	if plan.Records() > 0 {
		fmt.Fprintf(h.Err, "returned %s\n", human.Count(result.Returned, "record", "records"))
	}
	if left := plan.Refused + result.Vanished; left > 0 {
		return fmt.Errorf("%s could not be returned", human.Count(left, "dead letter", "dead letters"))
	}
	return nil
}
