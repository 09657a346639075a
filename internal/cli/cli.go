// Package cli is the ottla command line. It builds the tree of commands in root.go, and has the commands that
// administer a cluster, with one file per command. Larger families of commands are in the packages below it. Commands
// that connect to a cluster are ordinary Kafka clients and also work with Apache Kafka.
//
// A command takes its arguments and standard streams from command.Host, so tests can run it in process. A failed
// command prints the error and a suggested fix to Host.Err and exits with code 1. Usage errors exit with code 2, and
// some commands document further codes.
package cli

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"ottla.dev/ottla/internal/cli/command"
)

// Run runs one command and returns its exit code. SIGINT and SIGTERM interrupt the command.
func Run(h command.Host) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return RunContext(ctx, h)
}

// RunContext is like Run, but the command is interrupted by canceling ctx instead of by a signal.
func RunContext(ctx context.Context, h command.Host) int {
	if name, args := kafkaTool(h); name != "" {
		return runKafkaTool(ctx, h, name, args)
	}
	err := execute(ctx, h)
	if err == nil {
		return 0
	}
	fmt.Fprintf(h.Err, "ottla: %v\n", err)
	return command.ExitCode(err)
}

func execute(ctx context.Context, h command.Host) error {
	root := newRoot(h)
	root.SetArgs(h.Args)
	root.SetIn(h.In)
	root.SetOut(h.Out)
	root.SetErr(h.Err)
	if cmd, _, err := root.Find(h.Args); err == nil {
		command.AcceptUnits(cmd)
		command.AcceptDistinguishedNames(cmd)
		acceptKafkaFlags(cmd)
	}
	cmd, err := root.ExecuteContextC(command.WithDial(ctx, h.Dial))
	return command.ExplainDenial(cmd, err)
}
