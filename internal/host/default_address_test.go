package host

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

func TestADefaultAddressMustSuitTheCluster(t *testing.T) {
	first := startOfferingNode(t, t.TempDir(), nil)
	second := startOfferingNode(t, t.TempDir(), nil)
	offered := first.offer(nil)
	worker := offered.find("connect").URL()
	registry := offered.find("registry").URL()
	toFirst := "--bootstrap-server=" + first.Addr("PLAINTEXT")
	toSecond := "--bootstrap-server=" + second.Addr("PLAINTEXT")

	// expect makes a request as a command whose default address is the given one, and returns the URL that it used.
	expect := func(want error, client func(*cobra.Command) *rest.Client, address string, args ...string) (used string) {
		t.Helper()
		cmd := &cobra.Command{}
		cmd.SetContext(t.Context())
		c := client(cmd)
		c.Peer.Address = address
		c.ClusterTimeout = wait.Limit
		noError(t, cmd.ParseFlags(args))
		if _, err := c.Do(t.Context(), http.MethodGet, "/", nil, nil); !errors.Is(err, want) {
			t.Errorf("the %s with %v: got %v, want %v", c.Peer.Name, args, err, want)
		}
		return c.Base.String()
	}
	schema := rest.RegistryFlags
	consume := func(cmd *cobra.Command) *rest.Client {
		return rest.RegistryClient(command.ConnectionFlags(cmd).Endpoint("", serviceaddr.RegistryURLEnv))
	}

	expect(nil, rest.WorkerFlags, worker, toFirst)
	expect(command.ErrDefaultAddress, rest.WorkerFlags, worker, toSecond)
	expect(nil, rest.WorkerFlags, worker, toSecond, "--url", worker)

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

	own := second.offer(nil).find("registry").URL()
	for _, client := range []func(*cobra.Command) *rest.Client{consume, schema} {
		if used := expect(nil, client, registry, toSecond); used != own {
			t.Errorf("a command used %s, and not its cluster's registry at %s", used, own)
		}
	}
	expect(nil, schema, registry, toFirst)
	expect(nil, schema, registry, toSecond, "--registry", registry)
	expectState(t, offered, condition.Idle, "connect", "registry")
}
