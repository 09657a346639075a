package connectcmd

import (
	"github.com/spf13/cobra"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/hostcmd"
)

const connectLong = `Runs connectors, which import records into topics (sources) or export them (sinks). Connector
configs, worker properties and the REST interface are those of Kafka Connect.

  ottla connect run orders.json            run one connector in the foreground
  ottla serve                              run a node, which has a worker
  ottla connect worker                     or run only a worker, for any cluster
  ottla connect create orders.json         in another terminal
  ottla connect capture URL orders         or follow the changes of a database's table
  ottla connect status

The commands other than run and worker are clients of a worker's REST interface. Except for
capture, cutover, move, progress, skip, snapshot and verify, they also work with Kafka Connect.`

// New returns `ottla connect`. It calls plugins only for a subcommand that runs connectors.
func New(h command.Host, plugins func() connect.Plugins) *cobra.Command {
	connectors := command.Group(&cobra.Command{
		Use:   "connect",
		Short: "Capture databases, and run connectors to other systems",
		Long:  connectLong,
	})
	connectors.AddCommand(hostcmd.NewWorker(h, plugins), newRun(h, plugins), newCreate(h), newValidate(h), newList(h),
		newStatus(h), newRestart(h), newOffsets(h), newMove(h), newSnapshot(h), newSkip(h), newVerify(h))
	connectors.AddCommand(newCapture(h), newProgress(h), newCutover(h))
	connectors.AddCommand(newActions(h)...)
	connectors.AddCommand(newMirror(h, plugins))
	return connectors
}
