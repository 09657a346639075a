package hostcmd

import (
	"cmp"
	"context"
	"log/slog"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/host"
	"ottla.dev/ottla/internal/host/serviceaddr"
)

const sqlLong = `Runs the materialized views and other persistent queries of a cluster until it receives SIGTERM or
Ctrl-C. All runners of a cluster share the work, and take over from one that stops or crashes.

Queries read and write topics with the runner's permissions. FILE has its client properties, such
as bootstrap.servers and sasl.jaas.config, and its ottla.sql properties; --set overrides it.

With --listen, psql and other PostgreSQL clients can run SQL, each with its own user's permissions.`

// NewSQLServe returns `ottla sql serve`.
func NewSQLServe(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use: "serve [FILE]", Short: "Run persistent SQL queries", Long: sqlLong, Args: command.Arguments(0, 1),
		Example: "  ottla sql serve\n  ottla sql serve -b kafka1:9092 --state-dir /var/lib/ottla-sql --metrics 127.0.0.1:9465",
	}
	f := AddFlags(cmd, slog.LevelInfo)
	flags := map[string]*string{
		"ottla.sql.state.dir": cmd.Flags().String("state-dir", "",
			"`directory` for the local copy of the queries' state (default: ottla/sql in the user's cache directory)"),
		host.SQLListenerKey: cmd.Flags().String("listen", "",
			"`host:port` on which to accept PostgreSQL clients (default: none)"),
		"listeners": cmd.Flags().
			String("metrics", "", "`host:port` on which to serve /metrics (default: none)"),
		"schema.registry.url": cmd.Flags().String("registry", "",
			"`URL` of the schema registry (default: the profile's or the cluster's; environment: OTTLA_REGISTRY_URL)"),
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		for key, value := range flags {
			if *value != "" {
				f.set = append(f.set, key+"="+*value)
			}
		}
		return serve(cmd.Context(), host.SQLKind(), h, f, args,
			func(ctx context.Context, props host.Properties, l host.Launch) (*host.Server, error) {
				e := f.Endpoint("", serviceaddr.RegistryURLEnv)
				e.CommandConfig = cmp.Or(e.CommandConfig, strings.Join(args, ""))
				registry := func(ctx context.Context, url, _ string) decode.Registry {
					e.URL = cmp.Or(url, e.URL)
					return rest.LazyRegistry(ctx, e)
				}
				return host.Program{Registry: registry}.StartSQL(ctx, props, l)
			})
	}
	return cmd
}
