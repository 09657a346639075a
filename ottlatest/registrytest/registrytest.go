// Package registrytest runs Ottla's schema registry inside a test's process.
//
// [NewCluster] starts a cluster of package ottlatest together with a registry:
//
//	c := registrytest.NewCluster(t)
//	client, err := kgo.NewClient(kgo.SeedBrokers(c.Bootstrap()...))
//	registry := formats.NewRegistry(c.RegistryURL(), nil)
//
// [NewInMemory] starts a registry without a cluster, for the tests of package streamstest.
//
// The package is separate from ottlatest, so that a test without schemas does not link the registry and the libraries
// of Avro, Protobuf and JSON Schema.
package registrytest

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/ottlatest"
)

const closeTimeout = 5 * time.Second

// Cluster is a running cluster with a schema registry.
type Cluster struct {
	*ottlatest.Cluster
	url string
}

// NewCluster is like [ottlatest.NewCluster], and also starts a schema registry that keeps its schemas in the cluster's
// topic _schemas. Topics with schema validation use this registry. It has no authentication, connects to the cluster
// without a login, and stops when the test ends.
func NewCluster(tb testing.TB, opts ...ottlatest.Option) *Cluster {
	tb.Helper()
	// The brokers need the URL when they start, and the registry needs the brokers, so the port is bound first.
	server := httptest.NewUnstartedServer(nil)
	tb.Cleanup(server.Close)
	url := "http://" + server.Listener.Addr().String()
	validation := ottlatest.Property("confluent.schema.registry.url", url)
	cluster := ottlatest.NewCluster(tb, append([]ottlatest.Option{validation}, opts...)...)

	r, err := registry.Open(tb.Context(), registry.Config{
		Properties: map[string]string{"kafkastore.bootstrap.servers": strings.Join(cluster.Bootstrap(), ",")},
	})
	if err != nil {
		tb.Fatalf("registrytest: %v", err)
	}
	tb.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		_ = r.Close(ctx) // it can fail if the test has stopped the brokers
	})
	server.Config.Handler = r.Handler()
	server.Start()
	return &Cluster{cluster, url}
}

// RegistryURL returns the URL of the schema registry, such as http://127.0.0.1:41234.
func (c *Cluster) RegistryURL() string { return c.url }

// NewInMemory starts a schema registry that needs no cluster, and returns its URL. It stops when the test ends.
//
// The registry serves what serializers need: it registers and looks up schemas, checks their compatibility, and
// accepts PUT /config. For the rest of the REST interface, use [NewCluster].
func NewInMemory(tb testing.TB) (url string) {
	tb.Helper()
	handler, err := registry.InMemory()
	if err != nil {
		tb.Fatalf("registrytest: %v", err)
	}
	server := httptest.NewServer(handler)
	tb.Cleanup(server.Close)
	return server.URL
}
