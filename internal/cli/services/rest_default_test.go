package services

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/kafka/condition"
)

func TestADefaultAddressMustSuitTheCluster(t *testing.T) {
	first := startOfferingNode(t, t.TempDir(), nil)
	second := startOfferingNode(t, t.TempDir(), nil)
	offered := first.offer(nil)
	worker := offered.find("connect").url()
	registry := offered.find("registry").url()
	toFirst := "--bootstrap-server=" + first.Addr("PLAINTEXT")
	toSecond := "--bootstrap-server=" + second.Addr("PLAINTEXT")

	// expect makes a request as a command whose default address is the given one.
	expect := func(want error, client func(*cobra.Command) *rest, address string, args ...string) {
		t.Helper()
		cmd := &cobra.Command{}
		cmd.SetContext(t.Context())
		c := client(cmd)
		c.peer.address = address
		noError(t, cmd.ParseFlags(args))
		if _, err := c.do(t.Context(), http.MethodGet, "/", nil, nil); !errors.Is(err, want) {
			t.Errorf("the %s with %v: got %v, want %v", c.peer.name, args, err, want)
		}
	}
	schema := func(cmd *cobra.Command) *rest { return schemaFlags(cmd).rest }
	consume := func(cmd *cobra.Command) *rest {
		return registryClient(cli.ConnectionFlags(cmd).Endpoint("", registryURLEnv))
	}

	expect(nil, restFlags, worker, toFirst)
	expect(cli.ErrDefaultAddress, restFlags, worker, toSecond)
	expect(nil, restFlags, worker, toSecond, "--url", worker)

	expect(nil, consume, registry, toSecond) // it has no registry of its own yet
	second.offer(nil)
	expect(cli.ErrDefaultAddress, consume, registry, toSecond)
	expect(cli.ErrDefaultAddress, schema, registry, toSecond)
	expect(nil, schema, registry, toFirst)
	expect(nil, schema, registry, toSecond, "--registry", registry)
	expectState(t, offered, condition.Idle, "connect", "registry")

	confluent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"scope":{"path":[],"clusters":{"kafka-cluster":"other"}}}`)
	}))
	defer confluent.Close()
	expect(nil, consume, confluent.URL, toSecond)
}
