package explain

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/rebalance"
)

func TestTheFirstFindingNamesTheAwaitedMember(t *testing.T) {
	busy := rebalance.Member{ID: "m", Client: "worker", Host: "h", SilentMs: 1000, SessionMs: 44_000}
	static := busy
	static.Static = true
	stopped := rebalance.Member{ID: "m", Client: "worker", Host: "h", SilentMs: 30_000, SessionMs: 15_000}
	for _, c := range []struct {
		phase  rebalance.Phase
		member rebalance.Member
		want   string
	}{
		{rebalance.Join, busy, "has not rejoined. The coordinator waits at most another 1m30s"},
		{rebalance.Join, static, "goes on without this static member"},
		{rebalance.Join, stopped, "no heartbeat for 30s, and the coordinator removes it in 15s"},
		{rebalance.Assign, busy, "has not sent the assignment. The coordinator waits at most another 1m30s"},
		{rebalance.Sync, busy, "has not requested its assignment"},
	} {
		wait := &rebalance.Wait{Phase: c.phase, RemainingMs: 90_000, Members: []rebalance.Member{c.member}}
		found := stateFindings(&admin.Group{Members: make([]admin.Member, 3), Rebalance: wait}, false, 0, nil)
		if len(found) != 1 || !strings.Contains(found[0].What, "waits for member m (client worker at h)") ||
			!strings.Contains(found[0].What, c.want) {
			t.Errorf("%+v: got %q, want %q", wait, found, c.want)
		}
	}
}
