package hostcmd

import (
	"log/slog"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/host"
)

const registryLong = `Runs a schema registry until it receives SIGTERM or Ctrl-C. It has the REST interface of Confluent
Schema Registry and stores schemas in the topic _schemas. Several instances may share the topic.

FILE has the registry's properties, such as kafkastore.bootstrap.servers; --set overrides it. The
REST interface and /metrics are on http://127.0.0.1:8081, unless listeners is set.

If the registry has credentials for the cluster, or with ottla.registry.authentication=basic,
requests need the password of a user of the cluster. Registering a schema then needs WRITE on the
subject's topic, and other changes need ALTER on the cluster.

A node without a properties file already has a registry at that address; see "ottla serve --help".`

// NewRegistryServe returns `ottla registry serve`.
func NewRegistryServe(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use: "serve [FILE]", Short: "Run a schema registry", Long: registryLong, Args: command.Arguments(0, 1),
		Example: "  ottla registry serve\n  ottla registry serve schema-registry.properties\n  ottla registry serve -b kafka1:9092",
	}
	f := AddFlags(cmd, slog.LevelInfo)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return serve(cmd.Context(), host.RegistryKind(), h, f, args, host.StartRegistry)
	}
	return cmd
}
