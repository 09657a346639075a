// Package restproxy produces and consumes records over HTTP, with the interfaces of Confluent's REST Proxy (v2, and the
// produce route of v3) and of Strimzi's Kafka Bridge. It reaches the cluster only as a Kafka client, and stores nothing.
//
// The host listens, and identifies the Caller of each request. The proxy has no credentials of its own: it keeps a
// Kafka client for each caller (pool.go), so the brokers apply the caller's ACLs and quotas.
//
// A produce request is parsed and encoded as a whole (produce_v2.go, produce_v3.go, format.go, schemas.go), and then
// written in batches that it shares with no other request (write.go).
//
// Each consumer instance has Kafka clients of its own (consumer_instances.go, and package consumer).
//
// To run the main tests of this package:
//
//	go test ./internal/restproxy ./internal/host
package restproxy

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/sys/intake"
)

// Dialect selects the behavior where Confluent's and Strimzi's interfaces conflict, as in error codes and commits.
type Dialect int8

// The dialects.
const (
	Confluent Dialect = iota
	Strimzi
)

// DecimalStrings selects the meaning of a string such as "12" for an Avro decimal.
type DecimalStrings int8

// The meanings of such a string.
const (
	DecimalAuto    DecimalStrings = iota // the only plausible one, or else an error
	DecimalBytes                         // the bytes of the unscaled value, as in Avro's JSON
	DecimalNumbers                       // the number, as for `ottla produce`
)

// The defaults of Config.
const (
	DefaultMaxRequestBytes = 16 << 20
	DefaultMaxCallers      = 256
	DefaultRequestTimeout  = 25 * time.Second // Grafana waits 30 seconds, and should see the cause

	DefaultMaxConsumers     = 200
	DefaultConsumerIdleTime = 5 * time.Minute
)

// Config configures a Proxy. Only Caller is required.
type Config struct {
	// Caller returns the authenticated sender of a request. An *Error selects the status of the response. If the
	// login ends during the request, the host cancels the request's context with an *Error as the cause.
	Caller   func(*http.Request) (Caller, error)
	Dialect  Dialect
	Defaults Defaults

	DecimalStrings DecimalStrings

	MaxRequestBytes int64         // of a body after decompression, or of one record in a v3 stream
	SizeHint        string        // ends the message about MaxRequestBytes, and names the property that raises it
	MaxCallers      int           // the number of Kafka clients that are kept
	RequestTimeout  time.Duration // for the brokers and the registry, except in consumers

	MaxConsumers       int           // the number of consumer instances
	MaxCallerConsumers int           // the same for one Identity; the default is half of MaxConsumers
	ConsumerHint       string        // ends the messages about these two limits, and names the property that raises them
	ConsumerIdleTime   time.Duration // how long an instance without requests lives
	SessionTimeout     time.Duration // of a consumer in its group
	// AdvertisedURL returns this node's URL, with which a consumer's base_uri starts. If it is nil or returns "", the
	// URL is taken from the request.
	AdvertisedURL func(*http.Request) string

	Log     *slog.Logger          // nil discards the log
	Metrics prometheus.Registerer // may be nil
}

// A Caller is the sender of a request.
type Caller struct {
	// Identity stays the same when the credentials change, as a principal does. It owns consumer instances.
	Identity string
	// Scope has everything besides Identity that decides the caller's rights, such as the groups in its token.
	Scope string
	// Key differs whenever the credentials do, as with another password. Requests with the same Identity, Scope and Key
	// share a Kafka client. It is never logged.
	Key string
	// Options connect to the cluster as the caller, and include the seed brokers. They outlive the request.
	Options []kgo.Opt
	// Registry calls the schema registry as the caller. It is nil if there is no registry, and outlives the request.
	Registry restclient.Call
}

// Proxy is the HTTP handler. It is safe for concurrent use.
type Proxy struct {
	cfg     Config // with the defaults filled in
	mux     *http.ServeMux
	gate    *intake.Gate
	clients *pool
	metrics *metrics
	buffers sync.Pool // of *v2Buffers

	instances *instanceTable

	running    context.Context // ends when the proxy closes
	stop       context.CancelFunc
	background sync.WaitGroup // goroutines that end with running
}

// New returns a proxy. It connects to the cluster at a caller's first request.
func New(cfg Config) (*Proxy, error) {
	cfg.MaxRequestBytes = cmp.Or(cfg.MaxRequestBytes, DefaultMaxRequestBytes)
	cfg.MaxCallers = cmp.Or(cfg.MaxCallers, DefaultMaxCallers)
	cfg.RequestTimeout = cmp.Or(cfg.RequestTimeout, DefaultRequestTimeout)
	cfg.MaxConsumers = cmp.Or(cfg.MaxConsumers, DefaultMaxConsumers)
	cfg.MaxCallerConsumers = cmp.Or(cfg.MaxCallerConsumers, (cfg.MaxConsumers+1)/2)
	cfg.ConsumerIdleTime = cmp.Or(cfg.ConsumerIdleTime, DefaultConsumerIdleTime)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	p := &Proxy{
		cfg:     cfg,
		mux:     http.NewServeMux(),
		gate:    intake.NewGate(intake.Limits{Size: cfg.MaxRequestBytes, Memory: requestMemory, Hint: cfg.SizeHint}),
		clients: newPool(cfg.MaxCallers),
	}
	p.running, p.stop = context.WithCancel(context.Background())
	p.metrics = newMetrics(p.clients)
	p.routes()
	p.serveConsumers()

	if err := p.metrics.register(cfg.Metrics); err != nil {
		p.stop()
		return nil, fmt.Errorf("REST proxy: registering metrics: %w", err)
	}
	p.background.Go(func() { p.clients.run(p.running) })
	return p, nil
}

// Close closes the Kafka clients, which fails the requests that are still running. It waits until ctx ends.
func (p *Proxy) Close(ctx context.Context) error {
	p.stop()
	p.metrics.unregister()
	done := make(chan struct{})
	go func() {
		p.instances.close()
		p.background.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
