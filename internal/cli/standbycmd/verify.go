package standbycmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/text/human"
)

func newStandbyVerify(h command.Host, c *command.Cluster) *cobra.Command {
	var f command.Output
	var topics []string
	cmd := &cobra.Command{
		Use:   "verify NAME",
		Short: "Compare the records of the standby topics with the source's",
		Long: `The leader of each partition reads the records that both clusters have, and compares them offset by
offset. That reads the source's topics once more. Records that compaction has removed from only one
side are counted, and are no difference.

The exit code is 3 if a record differs, or if a partition could not be compared.`,
		Example: "  ottla standby verify main\n  ottla standby verify main --topics orders -o json",
		Args:    command.Arguments(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withStandby(cmd.Context(), c, func(ctx context.Context, standby *standbyctl.Cluster) error {
				line := output.NewProgress(h.Err)
				results, err := standby.Verify(ctx, args[0], topics, func(p standbyctl.VerifyProgress) {
					showShare(line, int64(p.Done), int64(p.Partitions), fmt.Sprintf(
						"%d of %d partitions, %v compared", p.Done, p.Partitions, output.Bytes(p.Bytes)))
				})
				line.End()
				if err != nil {
					return err
				}
				return printVerified(h, f, results)
			})
		},
	}
	topicsFlag(cmd, &topics)
	f.AddFlag(cmd)
	return cmd
}

func printVerified(h command.Host, f command.Output, results []standbyctl.Verified) error {
	var sum standbyctl.Verified
	failed := 0
	for _, r := range results {
		sum.Records += r.Records
		sum.Compacted += r.Compacted
		sum.Different += r.Different
		if r.Error != "" {
			failed++
		}
		if f.IsText() {
			printDifferences(h, r)
		}
	}
	if f.IsText() {
		fmt.Fprintf(h.Out, "%s equal in %s", human.Count(sum.Records, "record is", "records are"),
			human.Count(len(results), "partition", "partitions"))
		if sum.Compacted > 0 {
			fmt.Fprintf(h.Out, "; compaction has removed %d from only one side", sum.Compacted)
		}
		fmt.Fprintln(h.Out)
	} else if err := f.Print(h.Out, results); err != nil {
		return err
	}
	switch {
	case sum.Different > 0:
		return command.ExitError(3,
			fmt.Errorf("found %s; `%s standby resync` with --topics and --all copies a topic again",
				human.Count(sum.Different, "difference", "differences"), h.Name()))
	case failed > 0:
		return command.ExitError(3,
			fmt.Errorf("%s could not be compared", human.Count(failed, "partition", "partitions")))
	}
	return nil
}

func printDifferences(h command.Host, r standbyctl.Verified) {
	for _, d := range r.Differences {
		fmt.Fprintf(h.Out, "%s-%d, offset %d: %s\n", r.Topic, r.Partition, d.Offset, output.Escape(d.What))
	}
	if more := r.Different - int64(len(r.Differences)); more > 0 {
		fmt.Fprintf(h.Out, "%s-%d: %s\n", r.Topic, r.Partition,
			human.Count(more, "more difference", "more differences"))
	}
	if r.Error != "" {
		fmt.Fprintf(h.Out, "%s-%d: not compared to its end: %s\n", r.Topic, r.Partition, output.Escape(r.Error))
	}
}
