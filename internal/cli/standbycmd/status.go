package standbycmd

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/text/human"
)

func newStandbyStatus(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var req standbyop.StatusRequest
	cmd := &cobra.Command{
		Use:   "status [NAME]",
		Short: "Show the age of the last checkpoint, the lag, and what holds a standby back",
		Long: `A checkpoint is the last state of the source that the standby has completely, so its age is what a
failover loses. The lag counts offsets, and is unknown while the source does not respond.

With NAME, the command also lists the topics. The exit code is 3 if a standby is still starting, is
degraded or has failed.`,
		Example: "  ottla standby status\n  ottla standby status main --partitions -o json",
		Args:    command.Arguments(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Name = strings.Join(args, "")
			return withStandby(cmd.Context(), c, func(ctx context.Context, standby *standbyctl.Cluster) error {
				return showStandbys(ctx, h, f, standby, req)
			})
		},
	}
	cmd.Flags().BoolVar(&req.Partitions, "partitions", false, "list all partitions, not only those with a problem")
	f.AddFlag(cmd)
	return cmd
}

func showStandbys(
	ctx context.Context, h command.Host, f command.Output, standby *standbyctl.Cluster, req standbyop.StatusRequest,
) error {
	all, err := standby.Describe(ctx, req)
	if err != nil {
		return err
	}
	readOnly, err := standby.ReadOnlyTopics(ctx, nil)
	if err != nil {
		return err
	}
	if err := printStandbys(h, f, all, req.Name != "" || req.Partitions); err != nil {
		return err
	}
	if len(readOnly) > 0 {
		h.Warn("a switch-over to another cluster has made these topics read-only: %s; `%s standby release` "+
			"undoes that", strings.Join(readOnly, ", "), h.Name())
	}
	for _, s := range all {
		if s.State != condition.Working && s.State != condition.Idle && s.State != condition.Paused {
			return command.ExitError(3, fmt.Errorf("the state of standby %s is %s", s.Name, s.State))
		}
	}
	return nil
}

func printStandbys(h command.Host, f command.Output, all []standbyop.Status, withTopics bool) error {
	if !f.IsText() {
		return f.Print(h.Out, append([]standbyop.Status{}, all...))
	}
	if len(all) == 0 {
		fmt.Fprintln(h.Err, "the cluster has no standby")
	}
	for i, s := range all {
		if i > 0 {
			fmt.Fprintln(h.Out)
		}
		printStandby(h.Out, s)
		if !withTopics || len(s.Topics) == 0 {
			continue
		}
		if err := f.Print(h.Out, mirrorRows(s)); err != nil {
			return err
		}
	}
	return nil
}

func countMirrors(s standbyop.Status) (n int) {
	for _, t := range s.Topics {
		if t.State == mirror.Mirroring {
			n++
		}
	}
	return n
}

func printStandby(w io.Writer, s standbyop.Status) {
	line := func(label, text string) {
		if text != "" {
			fmt.Fprintf(w, "%-12s%s\n", label+":", output.Escape(text))
		}
	}
	line("standby", s.Name)
	line("state", string(s.State))
	line("cause", s.Cause)
	line("fix", s.Fix)
	line("source", s.Source)
	line("filters", describeFilters(s.Definition))
	mirrors := countMirrors(s)
	line("topics", fmt.Sprintf("%d standby, %d promoted", mirrors, len(s.Topics)-mirrors))
	if !s.Definition.Ended {
		line("groups", strconv.Itoa(len(s.Groups)))
		line("checkpoint", describeCheckpoint(s.Checkpoint))
		if s.Checkpoint != nil {
			line("left out", strings.Join(s.Checkpoint.LeftOut, ", "))
		}
		line("held by", s.HeldBy)
		line("lag", offsetsOrUnknown(s.Lag))
	}
	for _, g := range s.Groups {
		if g.Problem != "" {
			line("warning", "group "+g.Name+": "+g.Problem)
		}
	}
	for _, text := range s.Warnings {
		line("warning", text)
	}
}

// describeFilters returns the flags of `standby create` that limit what a standby copies.
func describeFilters(d mirror.Standby) string {
	var flags []string
	add := func(flag string, patterns []string) {
		for _, pattern := range patterns {
			flags = append(flags, flag, human.ShellWord(pattern))
		}
	}
	add("--topics", d.Topics.Include)
	add("--exclude-topics", d.Topics.Exclude)
	add("--groups", d.Groups.Include)
	add("--exclude-groups", d.Groups.Exclude)
	if d.NoACLs {
		flags = append(flags, "--no-acls")
	}
	if d.NoQuotas {
		flags = append(flags, "--no-quotas")
	}
	return strings.Join(flags, " ")
}

func describeCheckpoint(c *standbyop.Checkpoint) string {
	switch {
	case c == nil:
		return "none yet"
	case c.Instant:
		return checkpointAge(c) + " old, transactionally consistent"
	case c.NotInstant != "":
		return checkpointAge(c) + " old, not transactionally consistent: " + c.NotInstant
	}
	return checkpointAge(c) + " old, not transactionally consistent"
}

func checkpointAge(c *standbyop.Checkpoint) string {
	return wholeSeconds(c.AgeMs)
}

func wholeSeconds(millis int64) string {
	return (time.Duration(millis) * time.Millisecond).Round(time.Second).String()
}

func offsetsOrUnknown(n *int64) string {
	if n == nil {
		return "unknown"
	}
	return strconv.FormatInt(*n, 10)
}

// mirrorRow is a topic or one of its partitions in the output of `standby status`.
type mirrorRow struct {
	Topic      string `json:"topic"`
	State      string `json:"state"`
	Partitions string `json:"partitions"`
	Lag        string `json:"lag"`
	Note       string `json:"note" show:"if-set"`
}

func mirrorRows(s standbyop.Status) (rows []mirrorRow) {
	for _, t := range s.Topics {
		row := mirrorRow{
			Topic:      t.Name,
			State:      string(t.State),
			Partitions: fmt.Sprint(t.PartitionCount),
			Note:       t.Problem,
		}
		if t.State == mirror.Mirroring {
			row.Lag = offsetsOrUnknown(t.Lag)
		}
		if t.Failover {
			row.State = "failed over"
		}
		if t.LaterWrites > 0 && row.Note == "" {
			row.Note = "only the source has " + human.Count(t.LaterWrites, "later offset", "later offsets")
		}
		if t.LaterWritesUnknown != "" && row.Note == "" {
			row.Note = "later writes to the source are unknown"
		}
		rows = append(rows, row)
		for _, p := range t.Partitions {
			rows = append(rows, mirrorPartitionRow(t, p))
		}
	}
	return rows
}

func mirrorPartitionRow(t standbyop.TopicStatus, p standbyop.PartitionStatus) mirrorRow {
	row := mirrorRow{Topic: fmt.Sprintf("%s:%d", t.Name, p.Index), State: string(t.State), Note: p.Problem}
	if p.Stop != nil {
		row.State = "stopped"
	}
	switch {
	case row.Note != "":
	case p.Stop != nil:
		row.Note = string(p.Stop.Cause) + ": " + p.Stop.Detail
	case p.Missed != nil:
		row.Note = fmt.Sprintf("the source deleted offsets %d to %d before they were copied",
			p.Missed.First, p.Missed.End-1)
	case p.Handover != nil:
		row.Note = fmt.Sprintf("the copy ended at offset %d", p.Handover.End)
	case p.End >= 0 && p.SourceEnd >= 0:
		row.Note = fmt.Sprintf("ends at offset %d, and at %d in the source", p.End, p.SourceEnd)
	case p.End >= 0:
		row.Note = fmt.Sprintf("ends at offset %d", p.End)
	}
	return row
}
