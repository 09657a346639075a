// Package connecttest runs connectors and other plugins in tests, without a worker or a broker.
// It stands in for the worker's side of the interfaces of package connect.
//
// To run the main tests of this package:
//
//	go test ./connect/file ./connect/s3
package connecttest

import (
	"cmp"
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
)

// Host is a connect.Host that allows every path and has no environment variables.
type Host struct {
	// Bootstrap is the worker's own cluster, for plugins that are Kafka clients.
	Bootstrap string

	mu       sync.Mutex
	progress connect.Progress
}

// Path returns the absolute form of name, with symbolic links resolved.
func (h *Host) Path(name string) (string, error) {
	name, err := filepath.Abs(name)
	if err != nil {
		return "", err
	}
	if resolved, err := filepath.EvalSymlinks(name); !errors.Is(err, fs.ErrNotExist) {
		return resolved, err
	}
	dir, err := h.Path(filepath.Dir(name))
	return filepath.Join(dir, filepath.Base(name)), err
}

// LookupEnv reports that the variable is not set.
func (h *Host) LookupEnv(string) (string, bool) { return "", false }

// KafkaOptions returns options for a plaintext connection.
func (h *Host) KafkaOptions(properties map[string]string) ([]kgo.Opt, error) {
	servers := cmp.Or(properties["bootstrap.servers"], h.Bootstrap)
	if servers == "" {
		return nil, errors.New("connecttest: Host.Bootstrap is not set")
	}
	return []kgo.Opt{kgo.SeedBrokers(servers)}, nil
}

// Report stores the progress.
func (h *Host) Report(p connect.Progress) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.progress = p
}

// Progress returns the last reported progress.
func (h *Host) Progress() connect.Progress {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.progress
}

// Env returns the environment of task 0 of a connector named "test", whose Host is a new *Host.
// It fails the test if the properties are invalid.
func Env(tb testing.TB, def connect.ConfigDef, properties map[string]string) connect.Env {
	tb.Helper()
	cfg, problems := def.Parse(properties)
	if err := connect.Errors(problems); err != nil {
		tb.Fatalf("invalid configuration: %v", err)
	}
	return connect.Env{
		Connector: "test",
		Config:    cfg,
		Log:       slog.New(slog.NewTextHandler(tb.Output(), nil)),
		Host:      &Host{},
	}
}

// New returns an instance of a converter, transform or predicate, or fails the test.
func New[T any](tb testing.TB, plugin connect.Plugin[T], properties map[string]string) T {
	tb.Helper()
	instance, err := plugin.New(Env(tb, plugin.Config, properties))
	if err != nil {
		tb.Fatalf("%s: %v", plugin.Class, err)
	}
	return instance
}
