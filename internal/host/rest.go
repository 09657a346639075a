package host

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/restproxy"
	"ottla.dev/ottla/internal/restproxy/consumer"
	"ottla.dev/ottla/internal/sys/metric"
)

const restName = "rest"

// restKind describes the REST proxy, which runs only inside a node.
func restKind() Kind {
	return Kind{
		name:          restName,
		ClientPrefix:  "client.",
		risk:          "read and write the topics that are open to User:ANONYMOUS",
		actsAsCaller:  true,
		portKey:       "port",
		port:          "8082",
		advertisedKey: "host.name",
		own: []string{
			"allowed.hosts", "authentication.cache.ms", "broker.listener", "dialect",
			"max.callers", "max.consumers", "max.consumers.per.caller", "max.request.bytes", "request.timeout.ms",
		},
		differences: func(props Properties) []string { return readRESTClients(props).warnings },

		Enable:   config.OttlaRESTEnable,
		file:     config.OttlaRESTConfig,
		listener: config.OttlaRESTListener,
	}
}

// startREST is the Starter of the REST proxy. The proxy has no topics, so it does not pause on a standby.
func startREST(_ context.Context, raw Properties, l Launch) (*Server, error) {
	props, err := raw.Resolved()
	if err != nil {
		return nil, err
	}
	cfg, err := restConfig(props)
	if err != nil {
		return nil, err
	}
	callers, err := newRESTCallers(props, l)
	if err != nil {
		return nil, err
	}
	if ignored := ignoredRESTProperties(raw); len(ignored) > 0 {
		l.Log.Warn(fmt.Sprintf("ignoring properties in %s; the proxy connects to this cluster, as each caller",
			config.OttlaRESTConfig), "properties", strings.Join(ignored, ","))
	}
	callers.offerHTTPS(props)
	allowAdvertisedHosts(props)
	k := restKind()
	listeners, err := k.listen(props, l)
	if err != nil {
		return nil, err
	}
	for _, w := range slices.Concat(k.differences(props), listeners.Warnings()) {
		l.Log.Warn(w)
	}

	own := prometheus.NewRegistry()
	cfg.Caller = identifiedCaller
	cfg.SessionTimeout = restSessionTimeout(l.node.Settings)
	cfg.Log = l.Log
	cfg.Metrics = own
	supervised := supervise(l.Log, l.demand, func(context.Context, func(error)) (backend, error) {
		proxy, err := restproxy.New(cfg)
		return restBackend{proxy}, err
	})
	metrics := metric.New()
	metrics.Collector(own)
	scrape := l.node.Running.WithMetricsLogin(metrics.Handler())
	listeners.Serve(withMetrics(scrape, callers.identifying(supervised.Handler())))
	return &Server{kind: k, http: listeners, backend: supervised, supervisor: supervised}, nil
}

// restSessionTimeout keeps the consumers' session timeout within the range that the brokers accept.
func restSessionTimeout(s *config.Config) time.Duration {
	shortest := time.Duration(s.Int(config.GroupMinSessionTimeoutMs)) * time.Millisecond
	longest := time.Duration(s.Int(config.GroupMaxSessionTimeoutMs)) * time.Millisecond
	return min(max(consumer.DefaultSessionTimeout, shortest), longest)
}

// restBackend cannot fail as a whole, because each connection to the cluster belongs to a caller.
type restBackend struct{ *restproxy.Proxy }

func (b restBackend) Handler() http.Handler { return b.Proxy }
func (restBackend) Failed() <-chan error    { return nil }
func (restBackend) Problem() error          { return nil }
