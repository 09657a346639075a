// Package connectmain builds the ottla program with additional plugins. Go has no portable way to
// load code at run time, so your own connectors, converters and transforms are compiled into your
// own binary:
//
//	func main() {
//		connectmain.Main(connect.Plugins{Connectors: []connect.Connector{myConnector()}})
//	}
//
// The binary has all commands and built-in plugins of ottla. examples/connector is a complete program.
package connectmain

import (
	"context"
	"io"
	"os"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/builtin"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/services"
	"ottla.dev/ottla/internal/cli/sqlcmd"
	"ottla.dev/ottla/internal/cli/streamscmd"
	"ottla.dev/ottla/internal/data/schema"
	"ottla.dev/ottla/internal/sys/objstore/cloud"
)

// Main runs the command in os.Args with the built-in plugins and the given ones, and exits.
func Main(plugins connect.Plugins) {
	os.Exit(cli.Run(host(plugins, os.Args, os.Stdin, os.Stdout, os.Stderr)))
}

// Run is Main for tests: it returns the exit code, and is interrupted by ctx instead of by a signal.
// As in os.Args, args[0] is the name of the program.
func Run(ctx context.Context, plugins connect.Plugins, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return cli.RunContext(ctx, host(plugins, args, stdin, stdout, stderr))
}

func host(plugins connect.Plugins, args []string, stdin io.Reader, stdout, stderr io.Writer) command.Host {
	return command.Host{
		Program: args[0], Args: args[1:], In: stdin, Out: stdout, Err: stderr,
		Schemas:    map[string]command.Schema{"avro": schema.Avro, "protobuf": schema.Protobuf},
		Services:   services.New(func() connect.Plugins { return builtin.Plugins().With(plugins) }),
		SQL:        sqlcmd.New,
		Streams:    streamscmd.New,
		OpenBucket: cloud.Open,
	}
}
