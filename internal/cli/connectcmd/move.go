package connectcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/restclient"
)

const moveLong = `Moves a connector between Ottla's workers and the Java cluster in their property
ottla.connect.java.url. The worker stops the connector, copies its config and offsets, deletes it at
the origin, and then gives it its earlier state at the destination. It never runs in both.

A move that fails is undone if possible. Otherwise the connector's status reports that the move is
incomplete: repeat the command to finish it, or move the connector to its origin to cancel it.

The config must set key.converter and value.converter, because the defaults of the two runtimes may
differ. If they are the same, add --same-converters instead.`

func newMove(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "move NAME --to RUNTIME",
		Short: "Move a connector between Ottla and the Java cluster, with its offsets",
		Long:  moveLong,
		Args:  command.Arguments(1, 1),
		Example: `  ottla connect move orders --to ottla
  ottla connect move orders --to java --config orders.json`,
	}
	c := rest.WorkerFlags(cmd)
	var body restclient.Move
	flags := cmd.Flags()
	flags.StringVar(&body.To, "to", "", "destination `runtime`: ottla or java")
	file := flags.String("config", "", "replace the connector's config with that in this `file`")
	flags.BoolVar(&body.SameConverters, "same-converters", false,
		"confirm that both runtimes have the same default converters")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if body.To != connectstatus.Ottla && body.To != connectstatus.Java {
			return command.UsageErrorf("specify --to ottla or --to java")
		}
		if *file != "" {
			connector, err := readConnector(h, *file, args[0])
			if err != nil {
				return err
			}
			body.Config = connector.Config
		}
		message, err := c.Connect().Move(cmd.Context(), args[0], body)
		if err == nil {
			fmt.Fprintln(h.Out, output.Escape(message))
		}
		return err
	}
	return cmd
}
