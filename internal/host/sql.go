package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/runner"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/vfs"
)

// SQLKind describes a SQL runner.
func SQLKind() Kind {
	return Kind{
		name: "sql", metricsOnly: true,
		own:  append([]string{"memory.bytes", "state.dir", "threads"}, sqlListenerProperties()...),
		need: metricsPermission, risk: "read the names and metrics of the queries",
		Enable: config.OttlaSQLEnable, file: config.OttlaSQLConfig,
	}
}

// metricsPermission requires what a node requires for its metrics.
func metricsPermission(*http.Request) httpauth.Permission {
	return httpauth.Permission{Level: httpauth.DescribeCluster}
}

// A registryAddress holds the arguments of Program.Registry.
type registryAddress struct{ url, clientFile string }

// nodeRegistry returns the registry that a runner inside a node uses by default. own is the node's, or nil.
func nodeRegistry(s *config.Config, own *Server) registryAddress {
	e := registryAddress{clientFile: s.String(config.OttlaSQLConfig)}
	if own == nil {
		return e
	}
	// The default address may belong to another node, whose schemas have the same IDs.
	e.url = own.URL()
	if named := s.String(config.OttlaRegistryListener); strings.HasPrefix(named, "https://") {
		e.url = named // the certificate has that name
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

// StartSQL is the Starter of a SQL runner.
func (p Program) StartSQL(ctx context.Context, raw Properties, l Launch) (*Server, error) {
	props, err := raw.Resolved()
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
	s := &Server{kind: SQLKind()}
	cfg.Log = l.Log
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
	l.registry.url = cmp.Or(props["schema.registry.url"], l.registry.url)
	cfg.Registry = l.localRegistryFor(props).reader(requests, l.registry.url)
	if cfg.Registry == nil {
		cfg.Registry = p.Registry(requests, l.registry.url, l.registry.clientFile)
	}
	s.postgres, err = listenSQL(requests, props, l, cfg)
	if err != nil {
		cancel()
		return nil, errors.Join(fmt.Errorf("%s: %w", SQLListenerKey, err), s.closeListeners(ctx))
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
func (p Properties) numbers(err *error) func(key string, absent, least, most int64) int64 {
	return func(key string, absent, least, most int64) int64 {
		n, parseErr := strconv.ParseInt(cmp.Or(p[key], strconv.FormatInt(absent, 10)), 10, 64)
		if parseErr != nil || n < least || n > most {
			invalid := fmt.Errorf("invalid %s %q: expected an integer from %d to %d", key, p[key], least, most)
			*err = errors.Join(*err, invalid)
		}
		return n
	}
}

func runnerConfig(props Properties) (cfg runner.Config, err error) {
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

func runnerClientID(props Properties) kgo.Opt {
	return kgo.ClientID(cmp.Or(props["client.id"], "ottla-sql"))
}

// contains reports whether path is dir or lies below it, judging by their names.
func contains(dir, path string) bool {
	dir, _ = filepath.Abs(dir)
	path, _ = filepath.Abs(path)
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}
