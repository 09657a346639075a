// Package services implements the commands `ottla connect`, `ottla registry` and `ottla schema`: it runs a Connect
// worker, a single connector or a schema registry, and is a client of their REST interfaces. It also
// starts the runner of `ottla sql serve`, which is configured and embedded in a node in the same way.
//
// It is separate from package cli, which receives it through command.Host, so that the core build links
// none of it.
package services

import (
	"context"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/hostcmd"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/host"
	"ottla.dev/ottla/internal/host/local"
)

type services struct{ plugins func() connect.Plugins }

// New returns the services. It calls plugins only when a command needs them.
func New(plugins func() connect.Plugins) command.Services { return services{plugins} }

const connectLong = `Runs connectors, which import records into topics (sources) or export them (sinks). Connector
configs, worker properties and the REST interface are those of Kafka Connect.

  ottla connect run orders.json            run one connector in the foreground
  ottla serve                              run a node, which has a worker
  ottla connect worker                     or run only a worker, for any cluster
  ottla connect create orders.json         in another terminal
  ottla connect capture URL orders         or follow the changes of a database's table
  ottla connect status

The commands other than run and worker are clients of a worker's REST interface. Except for
capture, move, progress, skip, snapshot and verify, they also work with Kafka Connect.`

func (s services) Commands(h command.Host) []*cobra.Command {
	registry := command.Group(&cobra.Command{Use: "registry", Short: "Run a schema registry"})
	registry.AddCommand(hostcmd.NewRegistryServe(h))
	return []*cobra.Command{newConnect(h, s.plugins), hostcmd.NewConsole(h), registry, newSchema(h)}
}

func (services) SQLServe(h command.Host) *cobra.Command { return hostcmd.NewSQLServe(h) }

func (services) TopicTable(h command.Host, c *command.Connection) *cobra.Command {
	return newTable(h, c)
}

func (s services) Embed(ctx context.Context, n local.Node) (local.Embedded, error) {
	return host.Program{Plugins: s.plugins, Registry: rest.NodeRegistry}.Embed(ctx, n)
}

// newConnect returns `ottla connect`. It calls plugins only for a subcommand that runs connectors.
func newConnect(h command.Host, plugins func() connect.Plugins) *cobra.Command {
	connectors := command.Group(&cobra.Command{
		Use:   "connect",
		Short: "Capture databases, and run connectors to other systems",
		Long:  connectLong,
	})
	connectors.AddCommand(
		hostcmd.NewWorker(h, plugins), newRun(h, plugins), newCreate(h), newValidate(h), newList(h), newStatus(h),
		newRestart(h),
		newOffsets(h), newMove(h), newSnapshot(h), newSkip(h), newVerify(h),
	)
	connectors.AddCommand(newCapture(h), newProgress(h))
	connectors.AddCommand(newActions(h)...)
	connectors.AddCommand(newMirror(h, plugins))
	return connectors
}
