package released_test

import (
	"context"
	"log/slog"
	"net/http/httptest"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/metrics"
)

// streamMetrics records the metrics of a stream processing application, which the application itself serves. A record
// and watermarks give every metric a series.
func (p *product) streamMetrics(m *module) {
	address, _, stopNode := p.serveNode()
	defer stopNode()
	p.must("topic create rows -b", address)
	seeds := kgo.SeedBrokers(address)
	newClient(p.t, seeds).produce("rows", 0, "key", "value")

	b := streams.NewBuilder()
	streams.From(b, streams.NewTopic("rows", streams.String, streams.String))
	app, err := streams.New(b, streams.Config{
		ID:          "metered",
		Client:      []kgo.Opt{seeds},
		StateDir:    p.t.TempDir(),
		AtLeastOnce: true,
		Watermarks:  true,
		Logger:      slog.New(slog.DiscardHandler),
	})
	check(p.t, err)
	ctx, cancel := context.WithCancel(p.t.Context())
	ended := make(chan error)
	go func() { ended <- app.Run(ctx) }()
	defer func() {
		cancel()
		check(p.t, <-ended)
	}()

	server := httptest.NewServer(metrics.Handler(app))
	defer server.Close()
	p.metrics(server.URL, m.only("streams").literals(metricName))
}
