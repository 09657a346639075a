package rest

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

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
	parsed := func(client func(*cobra.Command) *Client, args ...string) *Client {
		cmd := &cobra.Command{}
		cmd.SetContext(t.Context())
		cmd.SetErr(&stderr)
		c := client(cmd)
		c.Peer.Address = other.URL
		if err := cmd.ParseFlags(args); err != nil {
			t.Fatal(err)
		}
		return c
	}
	withLongTimeout := func(cmd *cobra.Command) *Client {
		c := WorkerFlags(cmd)
		c.ClusterTimeout = wait.Limit
		return c
	}
	expect := func(c *Client, want error, warning string) {
		t.Helper()
		stderr.Reset()
		err := c.CheckDefault(t.Context())
		printed := stderr.String()
		if !errors.Is(err, want) || !strings.Contains(printed, warning) || warning == "" && printed != "" {
			t.Errorf("got %v and the warning %q, want %v and %q", err, printed, want, warning)
		}
	}

	expect(parsed(WorkerFlags, "-b", down), nil, "without checking")
	t.Setenv("OTTLA_BOOTSTRAP_SERVER", down)
	expect(parsed(WorkerFlags), nil, "")
	t.Setenv("OTTLA_BOOTSTRAP_SERVER", broker)
	expect(parsed(withLongTimeout), nil, "belongs to cluster other")

	c := parsed(withLongTimeout, "-b", broker)
	failing.Store(true)
	expect(c, nil, "")
	failing.Store(false)
	expect(c, command.ErrDefaultAddress, "")

	consume := func(cmd *cobra.Command) *Client {
		return RegistryClient(command.ConnectionFlags(cmd).Endpoint("", serviceaddr.RegistryURLEnv))
	}
	expect(parsed(consume), nil, "")

	t.Setenv("OTTLA_PROFILE", "no-such-profile")
	expect(parsed(WorkerFlags), nil, "")
}
