// Package cli implements the ottla command line, with one file per command. Commands that connect
// to a cluster are ordinary Kafka clients and also work with Apache Kafka.
//
// A command takes its arguments and standard streams from Host, so tests can run it in process. A
// failed command prints the error and a suggested fix to Host.Err and exits with code 1. Usage
// errors exit with code 2, and some commands document further codes.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/text/human"
)

// Host is the environment that a command runs in.
type Host struct {
	// Program is the path that the program was invoked with. Hints use it if it starts with "./",
	// and "ottla" otherwise. The name of one of Kafka's scripts selects that script.
	Program string
	Args    []string
	In      io.Reader
	Out     io.Writer
	Err     io.Writer

	// Schemas holds the supported schema formats for keys and values, by name. The core build has
	// none.
	Schemas map[string]Schema
	// Services are Connect and the schema registry. They are nil in the core build.
	Services Services
	// SQL returns the command sql. It is nil in the core build.
	SQL func(Host) *cobra.Command
	// Streams returns the command streams. It is nil in the core build.
	Streams func(Host) *cobra.Command
	// S3 opens s3:// stores. It is nil in a program without the S3 client.
	S3 objstore.Opener
	// Dial, if not nil, opens the connections to brokers that do not use TLS.
	Dial client.Dial

	// asKafkaScript is set if the command does the work of a script such as kafka-server-start.
	asKafkaScript bool
}

// ottla returns the program name to show in suggested commands.
func (h Host) ottla() string {
	if strings.HasPrefix(h.Program, "."+string(os.PathSeparator)) {
		return h.Program
	}
	return "ottla"
}

// wording returns the wording of text output on h.Out. JSON and YAML always use human.Piped.
func (h Host) wording() human.Wording {
	if output.IsTerminal(h.Out) {
		return human.Terminal
	}
	return human.Piped
}

// usageError marks an invalid command line, which exits with code 2.
type usageError struct{ error }

// exitError is an error with a specific exit code, which the command's help documents.
type exitError struct {
	code int
	error
}

// Run runs one command and returns its exit code. SIGINT and SIGTERM interrupt the command.
func Run(h Host) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return RunContext(ctx, h)
}

// RunContext is like Run, but the command is interrupted by canceling ctx instead of by a signal.
func RunContext(ctx context.Context, h Host) int {
	if name, args := h.kafkaTool(); name != "" {
		return runKafkaTool(ctx, h, name, args)
	}
	err := execute(ctx, h)
	if err == nil {
		return 0
	}
	fmt.Fprintf(h.Err, "ottla: %v\n", err)
	return ExitCode(err)
}

// ExitCode returns the exit code of a command that has failed with err.
func ExitCode(err error) int {
	if errors.As(err, new(usageError)) || errors.As(err, new(admin.ArgumentError)) ||
		errors.As(err, new(*output.UnknownFieldError)) {
		return 2
	}
	if own := (exitError{}); errors.As(err, &own) {
		return own.code
	}
	return 1
}

func execute(ctx context.Context, h Host) error {
	root := newRoot(h)
	root.SetArgs(h.Args)
	root.SetIn(h.In)
	root.SetOut(h.Out)
	root.SetErr(h.Err)
	if cmd, _, err := root.Find(h.Args); err == nil {
		acceptUnits(cmd)
		acceptKafkaFlags(cmd)
	}
	cmd, err := root.ExecuteContextC(WithDial(ctx, h.Dial))
	return explainDenial(cmd, err)
}

// group configures cmd as a parent that only holds subcommands. It prints its help when run without
// arguments, and returns a usage error for an unknown subcommand.
func group(cmd *cobra.Command) *cobra.Command {
	cmd.Args = cobra.ArbitraryArgs
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return cmd.Help()
		}
		text := fmt.Sprintf("unknown command %q for %q", args[0], cmd.CommandPath())
		if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
			text += fmt.Sprintf("; did you mean %s?", strings.Join(near, " or "))
		}
		return UsageErrorf("%s\nSee '%s --help'", text, cmd.CommandPath())
	}
	cmd.SuggestionsMinimumDistance = 2
	return cmd
}

// arguments returns a validator for the number of positional arguments. If most is -1, there is no
// upper limit.
func arguments(least, most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < least:
			return UsageErrorf("missing argument; usage: %s", cmd.UseLine())
		case most >= 0 && len(args) > most:
			return UsageErrorf("unexpected argument %q; usage: %s", args[most], cmd.UseLine())
		}
		return nil
	}
}

// defaultServer is the default bootstrap server.
const defaultServer = "127.0.0.1:9092"
