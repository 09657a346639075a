package group

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/rebalance"
)

// describeAwaited sends DescribeGroups for the group g with a value of ottlatag.Rebalance. It returns nil if the
// response has no tags.
func (w *harness) describeAwaited(t *testing.T, value string) (wait *rebalance.Wait) {
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = []string{"g"}
	if value != "" {
		req.UnknownTags.Set(ottlatag.Rebalance, []byte(value))
	}
	w.do(req, 5, func(resp kmsg.Response) {
		resp.(*kmsg.DescribeGroupsResponse).Groups[0].UnknownTags.Each(func(_ uint32, text []byte) {
			if err := json.Unmarshal(text, &wait); err != nil {
				t.Fatal(err)
			}
		})
	})
	return wait
}

func TestTheAwaitedMemberIsReportedInEachPhase(t *testing.T) {
	w := largeHarness(t, 1, 1)
	want := func(phase rebalance.Phase, left time.Duration, member string) {
		t.Helper()
		got := w.describeAwaited(t, rebalance.Ask)
		awaited := ""
		for _, m := range got.Members {
			awaited += m.ID
		}
		if got.Phase != phase || got.RemainingMs != left.Milliseconds() || awaited != member {
			t.Fatalf("got %+v, want the phase %q for %v, and the member %q", got, phase, left, member)
		}
		if w.describeAwaited(t, "") != nil || w.describeAwaited(t, "something else") != nil {
			t.Fatal("a client that has not asked gets a tag")
		}
	}
	var leader, follower *kmsg.JoinGroupResponse
	w.joinClassic("", subscribes("t0"), func(r *kmsg.JoinGroupResponse) { leader = r })
	want(rebalance.Delay, w.cfg.InitialDelay, "")
	w.advance(w.cfg.InitialDelay)
	w.settle([]*kmsg.JoinGroupResponse{leader}, "a")
	want("", 0, "")

	w.joinClassic("", subscribes("t0"), func(r *kmsg.JoinGroupResponse) { follower = r })
	w.advance(20 * time.Second)
	want(rebalance.Join, 40*time.Second, leader.MemberID)
	if m := w.describeAwaited(t, rebalance.Ask).Members[0]; m.SilentMs != 20_000 {
		t.Errorf("after 20 s without a heartbeat: %+v", m)
	}

	w.joinClassic(leader.MemberID, subscribes("t0"), func(r *kmsg.JoinGroupResponse) { leader = r })
	w.advance(5 * time.Second)
	want(rebalance.Assign, 55*time.Second, leader.MemberID)
	w.settle([]*kmsg.JoinGroupResponse{leader}, "a")
	want(rebalance.Sync, 55*time.Second, follower.MemberID)
	w.settle([]*kmsg.JoinGroupResponse{leader, follower}, "a")
	want("", 0, "")
}
