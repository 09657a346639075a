package connectcmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/restclient"
)

// action is one request for each named connector.
type action struct {
	request restclient.Action
	done    string
}

func (a action) apply(ctx context.Context, h command.Host, c *rest.Client, names []string) error {
	var errs []error
	for _, name := range names {
		notice, err := c.Connect().Act(ctx, name, a.request)
		errs = append(errs, err)
		if err != nil && !restclient.IsNotFound(err) {
			break // the other requests would fail in the same way
		}
		if err == nil {
			fmt.Fprintln(h.Out, a.done, output.Escape(name))
		}
		if notice != "" {
			h.Warn("%s", rest.EscapeLines(notice))
		}
	}
	return errors.Join(errs...)
}

func newActions(h command.Host) []*cobra.Command {
	command := func(name, short string, a action) *cobra.Command {
		cmd := &cobra.Command{
			Use:     name + " NAME…",
			Short:   short,
			Example: "  ottla connect " + name + " orders",
			Args:    command.Arguments(1, -1),
		}
		c := rest.WorkerFlags(cmd)
		cmd.RunE = func(cmd *cobra.Command, names []string) error { return a.apply(cmd.Context(), h, c, names) }
		return cmd
	}
	return []*cobra.Command{
		command("pause", "Pause connectors", action{restclient.Pause(), "paused"}),
		command("resume", "Resume paused or stopped connectors", action{restclient.Resume(), "resumed"}),
		command("stop", "Stop connectors and remove their tasks, so that their offsets can be changed",
			action{restclient.Stop(), "stopped"}),
		newDelete(h),
	}
}

func newRestart(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use: "restart NAME…", Short: "Restart connectors and their tasks", Args: command.Arguments(1, -1),
		Example: "  ottla connect restart orders\n  ottla connect restart orders --failed\n  ottla connect restart orders --task 0",
	}
	c := rest.WorkerFlags(cmd)
	onlyFailed := cmd.Flags().Bool("failed", false, "restart only what has failed")
	task := cmd.Flags().Uint("task", 0, "restart only the task with this `ID`")
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		a := action{restclient.Restart(*onlyFailed), "restarting"}
		if cmd.Flags().Changed("task") {
			if *onlyFailed {
				return command.UsageErrorf("--task and --failed cannot be combined")
			}
			a.request = restclient.RestartTask(*task)
			a.done = fmt.Sprintf("restarting task %d of", *task)
		}
		return a.apply(cmd.Context(), h, c, names)
	}
	return cmd
}
