// Package workertest runs a Connect worker in the process of a test.
//
// A test of a connector starts a broker with package ottlatest, calls Start with its plugins, and
// creates connectors through the REST client that Worker embeds. The worker has its own loopback
// port and log, so tests can run several side by side, in one group or in different ones.
package workertest

import (
	"context"
	"log/slog"
	"maps"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/transform"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/worker"
)

// Worker is a running worker with a client of its REST interface.
type Worker struct {
	testbed.REST
	ID   string // its worker ID
	log  *logBuffer
	stop func()
}

// Start starts a worker with these plugins and the standard converters and transforms, and stops it
// when the test ends. A failed test prints the worker's log. props usually come from
// testbed.WorkerProperties. Unless props set them, the timeouts are long enough for a loaded machine
// and the restart back-off is short. Connectors may use all files; each of the options may change
// that or any other part of the worker's config.
func Start(tb testing.TB, props map[string]string, plugins connect.Plugins, options ...func(*worker.Config)) *Worker {
	tb.Helper()
	server := httptest.NewUnstartedServer(nil)
	tb.Cleanup(server.Close)
	w := &Worker{ID: server.Listener.Addr().String(), log: &logBuffer{}}
	cfg := Config(props, plugins)
	cfg.WorkerID = w.ID
	cfg.Log = slog.New(slog.NewTextHandler(w.log, nil))
	for _, option := range options {
		option(&cfg)
	}
	tb.Cleanup(func() {
		log := w.Log()
		if tb.Failed() {
			tb.Logf("log of worker %s:\n%s", w.ID, log[max(0, len(log)-8000):])
		}
	})
	ctx, cancel := context.WithTimeout(tb.Context(), testbed.Timeout)
	defer cancel()
	running, err := worker.Open(ctx, cfg)
	if err != nil {
		tb.Fatal(err)
	}
	server.Config.Handler = running.Handler()
	server.Start()
	w.REST = testbed.REST{TB: tb, URL: server.URL}
	w.stop = sync.OnceFunc(func() {
		server.Close()
		if err := running.Close(context.Background()); err != nil {
			tb.Error(err)
		}
	})
	tb.Cleanup(w.stop)
	return w
}

// Config returns the config that Start uses, for worker.Run.
func Config(props map[string]string, plugins connect.Plugins) worker.Config {
	all := map[string]string{
		"session.timeout.ms": "60000", "heartbeat.interval.ms": "100", "consumer.heartbeat.interval.ms": "100",
		"task.shutdown.graceful.timeout.ms": "30000",
		"ottla.restart.backoff.ms":          "100",
		"ottla.restart.backoff.max.ms":      "2000",
	}
	maps.Copy(all, props)
	return worker.Config{
		Properties: all, Plugins: plugins.With(convert.Plugins()).With(transform.Plugins()),
		Version: "test", Access: worker.Access{Unrestricted: true},
	}
}

// Stop shuts the worker down gracefully: its tasks commit their offsets.
func (w *Worker) Stop() { w.stop() }

// Status returns the status of a connector.
func (w *Worker) Status(name string) (status worker.Status) {
	w.TB.Helper()
	w.Do("GET", "/connectors/"+url.PathEscape(name)+"/status", nil, &status)
	return status
}

// Log returns what the worker has logged.
func (w *Worker) Log() string {
	w.log.mu.Lock()
	defer w.log.mu.Unlock()
	return w.log.text.String()
}

type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}
