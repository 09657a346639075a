package connectcmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/text/errcode"
)

const skipLong = `Lets a JDBC or Iceberg sink with upserts go on without a record that it cannot write. Such a sink holds
the record's topic, and retries it until the cause is removed; the status names both. TOPIC is needed
if several topics are held.

The target then lacks the record's change, and the status keeps a warning. Once the cause is removed,
"ottla connect verify NAME --repair" writes the row to a JDBC table.`

func newSkip(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "skip NAME [TOPIC]",
		Short:   "Skip a record that a sink cannot write",
		Long:    skipLong,
		Args:    command.Arguments(1, 2),
		Example: "  ottla connect skip replica\n  ottla connect skip replica shop.public.orders --all",
	}
	c := rest.WorkerFlags(cmd)
	all := cmd.Flags().Bool("all", false, "skip every record that cannot be written, up to the topic's current end")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		topic := ""
		if len(args) > 1 {
			topic = args[1]
		}
		return skip(cmd.Context(), c, h, args[0], topic, *all)
	}
	return cmd
}

func skip(ctx context.Context, c *rest.Client, h command.Host, name, topic string, all bool) error {
	skipped, err := c.Connect().Skip(ctx, name, topic, all)
	if errors.Is(err, errcode.UnknownRoute) {
		return fmt.Errorf("%s cannot skip records: it is Kafka Connect", c.Base)
	}
	if err != nil {
		return err
	}
	for _, record := range skipped.Records {
		topic = record.Topic
		fmt.Fprintln(h.Out, "skipped record", output.Escape(record.String()))
	}
	if all {
		fmt.Fprintln(h.Out, "the sink also skips the other records that it cannot write, up to the topic's current end")
	}
	status, err := c.Connect().Status(ctx, name)
	for _, held := range status.Held() {
		if held.Table == topic {
			h.Warn("%s", rest.EscapeLines(held.String()+". With --all, the command skips all such records"))
		}
	}
	return err
}
