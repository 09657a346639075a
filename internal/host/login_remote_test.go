package host

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/wait"
)

func TestChecksOfRightsShareAClient(t *testing.T) {
	n := startGuardedNode(t, securities()["none"])
	shared := &sharedClient{options: []kgo.Opt{kgo.SeedBrokers(n.Addr("L0"))}, lifetime: time.Hour}
	check := func() *kgo.Client {
		_, err := anonymousRights(t.Context(), shared, nil)
		noError(t, err)
		return shared.current.Load()
	}
	first := check()
	if check() != first {
		t.Error("the second check has opened a client")
	}
	first.Close() // which must not fail the next check
	shared.lifetime = 0
	check()
	wait.Until(t, "the end of the client", func() bool { return shared.current.Load() == nil })
}
