package services

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

func TestADefaultAddressMustSuitTheCluster(t *testing.T) {
	first := startOfferingNode(t, t.TempDir(), nil)
	second := startOfferingNode(t, t.TempDir(), nil)
	offered := first.offer(nil)
	worker := offered.find("connect").url()
	registry := offered.find("registry").url()
	toFirst := "--bootstrap-server=" + first.Addr("PLAINTEXT")
	toSecond := "--bootstrap-server=" + second.Addr("PLAINTEXT")

	// expect makes a request as a command whose default address is the given one, and returns the URL that it used.
	expect := func(want error, client func(*cobra.Command) *rest, address string, args ...string) (used string) {
		t.Helper()
		cmd := &cobra.Command{}
		cmd.SetContext(t.Context())
		c := client(cmd)
		c.peer.address = address
		c.clusterTimeout = wait.Limit
		noError(t, cmd.ParseFlags(args))
		if _, err := c.do(t.Context(), http.MethodGet, "/", nil, nil); !errors.Is(err, want) {
			t.Errorf("the %s with %v: got %v, want %v", c.peer.name, args, err, want)
		}
		return c.base.String()
	}
	schema := func(cmd *cobra.Command) *rest { return schemaFlags(cmd).rest }
	consume := func(cmd *cobra.Command) *rest {
		return registryClient(command.ConnectionFlags(cmd).Endpoint("", registryURLEnv))
	}

	expect(nil, restFlags, worker, toFirst)
	expect(command.ErrDefaultAddress, restFlags, worker, toSecond)
	expect(nil, restFlags, worker, toSecond, "--url", worker)

	expect(nil, consume, registry, toSecond) // it has no registry of its own yet
	topics := kadm.NewClient(testbed.Client(t, second.Addr("PLAINTEXT")))
	compact := map[string]*string{"cleanup.policy": new("compact")}
	_, err := topics.CreateTopic(t.Context(), 1, 1, compact, "_schemas") // as a separate registry would
	noError(t, err)
	expect(command.ErrDefaultAddress, consume, registry, toSecond)
	expect(command.ErrDefaultAddress, schema, registry, toSecond)

	confluent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"scope":{"path":[],"clusters":{"kafka-cluster":"other"}}}`)
	}))
	defer confluent.Close()
	expect(nil, consume, confluent.URL, toSecond)

	own := second.offer(nil).find("registry").url()
	for _, client := range []func(*cobra.Command) *rest{consume, schema} {
		if used := expect(nil, client, registry, toSecond); used != own {
			t.Errorf("a command used %s, and not its cluster's registry at %s", used, own)
		}
	}
	expect(nil, schema, registry, toFirst)
	expect(nil, schema, registry, toSecond, "--registry", registry)
	expectState(t, offered, condition.Idle, "connect", "registry")
}

func TestADefaultAddressFailsOnlyOnAProvenMismatch(t *testing.T) {
	denyAll := ottlatest.Property("authorizer.class.name", config.StandardAuthorizer)
	broker := ottlatest.NewCluster(t, denyAll).Bootstrap()[0]
	down := testbed.FreeAddr(t)
	var failing atomic.Bool
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if failing.Load() {
			w.WriteHeader(http.StatusInternalServerError)
		}
		_, _ = io.WriteString(w, `{"id":"other","scope":{"clusters":{"kafka-cluster":"other"}}}`)
	}))
	defer other.Close()

	var stderr strings.Builder
	parsed := func(client func(*cobra.Command) *rest, args ...string) *rest {
		cmd := &cobra.Command{}
		cmd.SetContext(t.Context())
		cmd.SetErr(&stderr)
		c := client(cmd)
		c.peer.address = other.URL
		noError(t, cmd.ParseFlags(args))
		return c
	}
	withLongTimeout := func(cmd *cobra.Command) *rest {
		c := restFlags(cmd)
		c.clusterTimeout = wait.Limit
		return c
	}
	expect := func(c *rest, want error, warning string) {
		t.Helper()
		stderr.Reset()
		err := c.checkDefault(t.Context())
		printed := stderr.String()
		if !errors.Is(err, want) || !strings.Contains(printed, warning) || warning == "" && printed != "" {
			t.Errorf("got %v and the warning %q, want %v and %q", err, printed, want, warning)
		}
	}

	expect(parsed(restFlags, "-b", down), nil, "without checking")
	t.Setenv("OTTLA_BOOTSTRAP_SERVER", down)
	expect(parsed(restFlags), nil, "")
	t.Setenv("OTTLA_BOOTSTRAP_SERVER", broker)
	expect(parsed(withLongTimeout), nil, "belongs to cluster other")

	c := parsed(withLongTimeout, "-b", broker)
	failing.Store(true)
	expect(c, nil, "")
	failing.Store(false)
	expect(c, command.ErrDefaultAddress, "")

	consume := func(cmd *cobra.Command) *rest {
		return registryClient(command.ConnectionFlags(cmd).Endpoint("", registryURLEnv))
	}
	expect(parsed(consume), nil, "")

	t.Setenv("OTTLA_PROFILE", "no-such-profile")
	expect(parsed(restFlags), nil, "")
}
