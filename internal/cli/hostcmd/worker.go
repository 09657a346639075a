package hostcmd

import (
	"log/slog"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/host"
)

const workerLong = `Runs a Connect worker until it receives SIGTERM or Ctrl-C. Workers with the same group.id share
their connectors, which are stored in the cluster.

FILE has the worker properties of Kafka Connect in distributed mode; --set overrides it. The REST
interface and /metrics are on http://127.0.0.1:8083, unless listeners is set.

Connectors can use only the files in ottla.connect.allowed.paths and the environment variables
in ottla.connect.allowed.env. Both are empty by default. If the worker has credentials for the
cluster, or with ottla.connect.authentication=basic, requests need the password of a user of the
cluster, and managing connectors needs ALTER on the cluster.

With ottla.connect.java.url, the worker hands each connector that needs a plugin which is not built
in to that Kafka Connect cluster, and shows the connectors of both runtimes together.

With ottla.iceberg.listener and ottla.iceberg.warehouse, the worker also serves the cluster's
Iceberg catalog.

A node without a properties file already has a worker at that address; see "ottla serve --help".`

// NewWorker returns `ottla connect worker`.
func NewWorker(h command.Host, plugins func() connect.Plugins) *cobra.Command {
	cmd := &cobra.Command{
		Use: "worker [FILE]", Short: "Run a Connect worker", Long: workerLong, Args: command.Arguments(0, 1),
		Example: `  ottla connect worker
  ottla connect worker worker.properties
  ottla connect worker -b kafka1:9092 --set ottla.connect.allowed.paths=/srv/export`,
	}
	f := AddFlags(cmd, slog.LevelInfo)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return serve(cmd.Context(), host.WorkerKind(), h, f, args, host.Program{Plugins: plugins}.StartWorker)
	}
	return cmd
}
