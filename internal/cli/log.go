package cli

import (
	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
)

func newLog(h command.Host) *cobra.Command {
	cmd := command.Group(&cobra.Command{
		Use:   "log",
		Short: "Check and repair the logs of a stopped node",
	})
	cmd.AddCommand(newLogCheck(h))
	return cmd
}
