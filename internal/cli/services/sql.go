package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/runner"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/vfs"
)

const sqlLong = `Runs the materialized views and other persistent queries of a cluster until it receives SIGTERM or
Ctrl-C. All runners of a cluster share the work, and take over from one that stops or crashes.

Queries read and write topics with the runner's permissions. FILE has its client properties, such
as bootstrap.servers and sasl.jaas.config, and its ottla.sql properties; --set overrides it.

With --listen, psql and other PostgreSQL clients can run SQL, each with its own user's permissions.`

func sqlKind() kind {
	return kind{
		name: "sql", metricsOnly: true,
		own:  append([]string{"memory.bytes", "state.dir", "threads"}, sqlListenerProperties()...),
		need: httpauth.RegistryPermission, risk: "read the names and metrics of the queries",
		enable: config.OttlaSQLEnable, file: config.OttlaSQLConfig,
	}
}

func (services) SQLServe(h command.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use: "serve [FILE]", Short: "Run persistent SQL queries", Long: sqlLong, Args: command.Arguments(0, 1),
		Example: "  ottla sql serve\n  ottla sql serve -b kafka1:9092 --state-dir /var/lib/ottla-sql --metrics 127.0.0.1:9465",
	}
	f := addServiceFlags(cmd, slog.LevelInfo)
	flags := map[string]*string{
		"ottla.sql.state.dir": cmd.Flags().String(
			"state-dir",
			"",
			"`directory` for the local copy of the queries' state (default: ottla/sql in the user's cache directory)",
		),
		sqlListenerKey: cmd.Flags().String(
			"listen",
			"",
			"`host:port` on which to accept PostgreSQL clients (default: none)",
		),
		"listeners": cmd.Flags().
			String("metrics", "", "`host:port` on which to serve /metrics (default: none)"),
		"schema.registry.url": cmd.Flags().String(
			"registry",
			"",
			"`URL` of the schema registry (default: the profile's or the cluster's; environment: OTTLA_REGISTRY_URL)",
		),
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		for key, value := range flags {
			if *value != "" {
				f.set = append(f.set, key+"="+*value)
			}
		}
		return sqlKind().serve(
			cmd.Context(),
			h,
			f,
			args,
			func(ctx context.Context, props properties, l launch) (*server, error) {
				l.registry = f.Endpoint("", registryURLEnv)
				l.registry.CommandConfig = cmp.Or(l.registry.CommandConfig, strings.Join(args, ""))
				return startSQL(ctx, props, l)
			},
		)
	}
	return cmd
}

// nodeRegistry returns the registry that a runner inside a node uses by default. own is the node's, or nil.
func nodeRegistry(s *config.Config, own *server) command.Endpoint {
	e := command.Endpoint{CommandConfig: s.String(config.OttlaSQLConfig), Timeout: 15 * time.Second}
	if own == nil {
		return e
	}
	// The default address may belong to another node, whose schemas have the same IDs.
	e.URL = own.url()
	if named := s.String(config.OttlaRegistryListener); strings.HasPrefix(named, "https://") {
		e.URL = named // the certificate has that name
	}
	return e
}

// sqlBackend is a runner. It has no REST interface, and retries all failures.
type sqlBackend struct {
	*runner.Runner
	metrics *metric.Registry // has those of the runner as a part; may be nil
}

const runnerMetrics = "sql runner"

func startRunner(cfg runner.Config) (_ backend, err error) {
	b := sqlBackend{metrics: cfg.Metrics}
	if b.metrics != nil {
		cfg.Metrics = b.metrics.NewPart(runnerMetrics)
	}
	b.Runner, err = runner.Start(cfg)
	return b, err
}

func (b sqlBackend) Close(ctx context.Context) error {
	if b.metrics != nil {
		b.metrics.RemovePart(runnerMetrics)
	}
	return b.Runner.Close(ctx)
}

func (sqlBackend) Handler() http.Handler { return http.NotFoundHandler() }
func (sqlBackend) Failed() <-chan error  { return nil }

func startSQL(ctx context.Context, raw properties, l launch) (*server, error) {
	props, err := raw.resolved()
	if err != nil {
		return nil, err
	}
	cfg, err := runnerConfig(props)
	if err != nil {
		return nil, err
	}
	if isViaNode(l.node, props) {
		if err := l.runQueriesAsOwners(&cfg, props); err != nil {
			return nil, err
		}
	}
	s := &server{kind: sqlKind()}
	cfg.Log = l.log
	cfg.Metrics = l.metrics
	if props["listeners"] != "" && !l.embedded {
		if s.http, err = s.kind.listen(props, l); err != nil {
			return nil, err
		}
		cfg.Metrics = metric.New()
		mux := http.NewServeMux()
		mux.Handle("GET /metrics", cfg.Metrics.Handler())
		s.http.Serve(mux)
	} else if err := props.checkNames(s.kind.prefix(), s.kind.known()); err != nil {
		return nil, err
	}
	requests, cancel := context.WithCancel(context.WithoutCancel(ctx))
	s.cancel = cancel
	l.registry.URL = cmp.Or(props["schema.registry.url"], l.registry.URL)
	cfg.Registry = l.localRegistryFor(props).reader(requests, l.registry.URL)
	if cfg.Registry == nil {
		cfg.Registry = lazyRegistry(requests, l.registry)
	}
	s.postgres, err = listenSQL(props, l, cfg)
	if err != nil {
		cancel()
		return nil, errors.Join(fmt.Errorf("%s: %w", sqlListenerKey, err), s.closeListeners(ctx))
	}
	pauses := l.pauser(props, admin.TopicsOfService(catalog.Topic)...)
	err = s.open(ctx, l, pauses, func(context.Context, func(error)) (backend, error) { return startRunner(cfg) })
	if err != nil {
		cancel()
		return nil, errors.Join(err, s.closeListeners(ctx))
	}
	return s, nil
}

// numbers returns a function that reads an integer property within bounds, and adds any fault to *err.
func (p properties) numbers(err *error) func(key string, absent, least, most int64) int64 {
	return func(key string, absent, least, most int64) int64 {
		n, parseErr := strconv.ParseInt(cmp.Or(p[key], strconv.FormatInt(absent, 10)), 10, 64)
		if parseErr != nil || n < least || n > most {
			invalid := fmt.Errorf("invalid %s %q: expected an integer from %d to %d", key, p[key], least, most)
			*err = errors.Join(*err, invalid)
		}
		return n
	}
}

func runnerConfig(props properties) (cfg runner.Config, err error) {
	number := props.numbers(&err)
	cfg = runner.Config{
		StateDir:       props["ottla.sql.state.dir"],
		Memory:         number("ottla.sql.memory.bytes", 128<<20, 8<<20, 1<<50),
		Workers:        int(number("ottla.sql.threads", 1, 1, 256)),
		CommitInterval: time.Duration(number("commit.interval.ms", 100, 1, 10_000)) * time.Millisecond,
		SessionTimeout: time.Duration(number("session.timeout.ms", 10_000, 100, 3_600_000)) * time.Millisecond,
	}
	if err != nil {
		return cfg, err
	}
	if cfg.StateDir == "" {
		cache, err := os.UserCacheDir() // another user could own a fixed name in the temporary directory
		if err != nil {
			return cfg, fmt.Errorf("no default state directory (%w); set ottla.sql.state.dir", err)
		}
		cfg.StateDir = filepath.Join(cache, "ottla", "sql")
	}
	cfg.Client, err = client.Options(props, vfs.OS())
	seeds := kgo.SeedBrokers(client.Servers(props["bootstrap.servers"])...)
	cfg.Client = append(cfg.Client, seeds, runnerClientID(props))
	return cfg, err
}

func runnerClientID(props properties) kgo.Opt {
	return kgo.ClientID(cmp.Or(props["client.id"], "ottla-sql"))
}

// contains reports whether path is dir or lies below it, judging by their names.
func contains(dir, path string) bool {
	dir, _ = filepath.Abs(dir)
	path, _ = filepath.Abs(path)
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

// registryRetryAfter is the time between attempts to connect to the registry.
const registryRetryAfter = 5 * time.Second
