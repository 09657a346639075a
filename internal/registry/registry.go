// Package registry is a schema registry with the REST interface and the _schemas topic of
// Confluent's. It reaches the cluster only as a Kafka client.
//
// The topic is the only storage. One goroutine reads its committed records into a state, and
// nothing else changes that state. A request that changes something is a pure function from the
// state to the records to append. Requests use snapshots of the state, so none waits for another's parse
// or compatibility check. Starting parses only the texts that share an ID (spelling.go),
// and a registration parses only the stored schemas
// that it resembles (identity.go) or must be compatible with.
//
// There is no leader. The instances fence each other as package statetopic describes, so no schema ID is
// assigned twice. See docs/formats/registry.md.
//
// A request with an httpauth.Sender sees only the schemas that the sender's topics use (access.go).
//
// Records outlive the topic, so an ID must not be assigned again even if the topic is lost. An instance
// that detects a loss keeps its state, serves it, and rejects changes until an operator restores the
// topic from that state (loss.go, restore.go). An instance that starts later learns of the loss from a
// second topic, which has only the highest IDs (ids.go).
package registry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/statetopic"
)

// Config configures a registry.
type Config struct {
	// Properties are Confluent's, such as kafkastore.topic. All have defaults, and unknown ones are
	// ignored. The caller turns the security properties into ClientOptions.
	Properties map[string]string
	// ClientOptions are added to those of every Kafka client. Seed brokers among them replace
	// kafkastore.bootstrap.servers.
	ClientOptions []kgo.Opt
	Log           *slog.Logger          // nil discards the log
	Metrics       prometheus.Registerer // may be nil
	// Waiting, unless it is nil, receives the reason while the registry waits for brokers.
	Waiting func(error)
	// ReadOnly, unless it is nil, is why the registry rejects changes. It then creates and writes no topic, and fails if
	// the schema topic loses records, because it has only a copy of them.
	ReadOnly error
}

type settings struct {
	servers              []string
	topic, level         string
	replicas             int // 0 if it is not set
	maxBytes             int
	timeout, initTimeout time.Duration
	mutableMode          bool
	skipValidation       bool
	readOnly             error // see Config
}

func parseSettings(props map[string]string) (settings, error) {
	var errs []error
	text := func(name, fallback string) string { return cmp.Or(strings.TrimSpace(props[name]), fallback) }
	number := func(name, fallback string, highest int) int {
		n, err := strconv.Atoi(text(name, fallback))
		if err != nil || n < 1 || n > highest {
			errs = append(errs, fmt.Errorf("invalid %s %q: must be an integer from 1 to %d",
				name, props[name], highest))
		}
		return n
	}
	flag := func(name, fallback string) bool {
		v := strings.ToLower(text(name, fallback))
		if v != "true" && v != "false" {
			errs = append(errs, fmt.Errorf("invalid %s %q: must be true or false", name, props[name]))
		}
		return v == "true"
	}
	s := settings{
		servers: client.Servers(text("kafkastore.bootstrap.servers", "localhost:9092")),
		topic:   text("kafkastore.topic", "_schemas"),
		level: strings.ToUpper(text("schema.compatibility.level",
			text("avro.compatibility.level", "BACKWARD"))),
		maxBytes:       number("kafkastore.max.request.size", strconv.Itoa(defaultMaxBytes), 16<<20),
		timeout:        time.Duration(number("kafkastore.timeout.ms", "30000", 1<<31-1)) * time.Millisecond,
		initTimeout:    time.Duration(number("kafkastore.init.timeout.ms", "60000", 1<<31-1)) * time.Millisecond,
		mutableMode:    flag("mode.mutability", "true"),
		skipValidation: flag("kafkastore.topic.skip.validation", "false"),
	}
	if strings.TrimSpace(props["kafkastore.topic.replication.factor"]) != "" {
		s.replicas = number("kafkastore.topic.replication.factor", "", 1<<15-1)
	}
	if !validLevel(s.level) {
		errs = append(errs, fmt.Errorf("invalid schema.compatibility.level %q: must be one of %s", s.level, levels))
	}
	return s, errors.Join(errs...)
}

// Registry is a running instance.
type Registry struct {
	settings   settings
	options    []kgo.Opt
	waiting    func(error)
	log        *slog.Logger
	requests   *prometheus.CounterVec
	metrics    prometheus.Registerer
	collectors []prometheus.Collector
	carried    carriedIDs

	running context.Context // ends when the registry closes
	stop    context.CancelFunc
	watcher sync.WaitGroup
	failed  chan error

	mu      sync.Mutex
	current *store // replaced when a lost topic has been restored
}

func (r *Registry) store() *store {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.current
}

// Open creates the topic if it is missing, and returns when it has read all of it. ctx bounds only
// the start.
func Open(ctx context.Context, cfg Config) (*Registry, error) {
	s, err := parseSettings(cfg.Properties)
	if err != nil {
		return nil, err
	}
	s.readOnly = cfg.ReadOnly
	r := &Registry{
		failed:   make(chan error, 1),
		settings: s,
		options:  cfg.ClientOptions,
		waiting:  cfg.Waiting,
		log:      cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)),
		metrics:  cfg.Metrics,
	}
	prepare := statetopic.Prepare
	watch := r.watch
	if s.readOnly != nil {
		prepare = statetopic.Check
		watch = r.watchCopy
	}
	if r.current, err = r.openStore(ctx, prepare); err != nil {
		return nil, fmt.Errorf("schema registry: %w", err)
	}
	r.running, r.stop = context.WithCancel(context.Background())
	r.watcher.Go(watch)
	if err := r.registerMetrics(); err != nil {
		return nil, errors.Join(err, r.Close(ctx))
	}
	return r, nil
}

func (r *Registry) registerMetrics() error {
	r.requests = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "ottla_registry_requests_total", Help: "Number of schema registry requests, by HTTP status.",
	}, []string{"status"})
	if r.metrics == nil {
		return nil
	}
	gauge := func(name, help string, value func(*store) int) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			s := r.store()
			s.mu.RLock()
			defer s.mu.RUnlock()
			return float64(value(s))
		})
	}
	for _, c := range []prometheus.Collector{
		r.requests,
		gauge("ottla_registry_subjects", "Number of subjects, including soft-deleted ones.", func(s *store) int {
			return len(s.state.subjects)
		}),
		gauge("ottla_registry_schemas", "Number of schema IDs.", func(s *store) int { return len(s.state.ids) }),
		gauge("ottla_registry_topic_lost", "1 while the registry rejects changes because its topic has lost records.",
			func(s *store) int {
				if s.lossLocked() != nil {
					return 1
				}
				return 0
			}),
	} {
		if err := r.metrics.Register(c); err != nil {
			return fmt.Errorf("schema registry: registering metrics: %w", err)
		}
		r.collectors = append(r.collectors, c)
	}
	return nil
}

// Handler returns the REST interface. The caller listens, and authenticates requests.
func (r *Registry) Handler() http.Handler { return r.routes() }

// Failed receives an error only with Config.ReadOnly. Any other registry that has lost its topic must keep running,
// because its memory may have the only copy of the schemas.
func (r *Registry) Failed() <-chan error { return r.failed }

// Problem returns an error while the registry cannot use its topic, or that has lost records. It does no I/O.
func (r *Registry) Problem() error {
	s := r.store()
	if err := s.loss(); err != nil {
		return err
	}
	return s.follower.Problem()
}

// Warning returns what the registry works without, and the remedy, or two empty strings. It does no I/O.
func (r *Registry) Warning() (cause, remedy string) {
	ids := r.store().ids
	if !ids.denied.Load() {
		return r.store().duplicateWarning()
	}
	cause = fmt.Sprintf("the ACLs deny topic %s, so schema IDs can be assigned again if the schema topic is lost "+
		"while no instance runs", ids.name)
	return cause, "allow the registry Create, Read and Write on that topic, and restart it"
}

func (s *store) duplicateWarning() (cause, remedy string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	subjects := slices.Sorted(maps.Keys(s.state.duplicates))
	if len(subjects) == 0 {
		return "", ""
	}
	cause = fmt.Sprintf("the last version of subject %q is not served, because topic %s has given its %s to another "+
		"schema before", subjects[0], s.topic, s.state.duplicates[subjects[0]])
	if len(subjects) > 1 {
		cause += fmt.Sprintf(" (%d subjects have such a version)", len(subjects))
	}
	return cause, "register the version again, which gives it a new ID, and check the records that have the old ID"
}

// Close stops the registry. Requests that wait for the cluster fail.
func (r *Registry) Close(ctx context.Context) error {
	for _, c := range r.collectors {
		r.metrics.Unregister(c)
	}
	r.stop() // from here on, the store is not replaced
	defer r.watcher.Wait()
	return r.store().close(ctx)
}
