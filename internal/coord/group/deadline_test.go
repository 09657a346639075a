package group

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// stableMember is a member of the stable group g, with a function that sends its heartbeat.
type stableMember struct {
	*harness
	beat    func() (code int16)
	session time.Duration
}

func stableClassicMember(t *testing.T) stableMember {
	w := largeHarness(t, 1, 1)
	var j *kmsg.JoinGroupResponse
	w.joinClassic("", subscribes("t0"), func(r *kmsg.JoinGroupResponse) { j = r })
	w.advance(w.cfg.InitialDelay)
	w.settle([]*kmsg.JoinGroupResponse{j}, "a")
	return stableMember{w, func() (code int16) {
		r := kmsg.NewPtrHeartbeatRequest()
		r.Group = "g"
		r.MemberID = j.MemberID
		r.Generation = j.Generation
		w.do(r, 4, func(resp kmsg.Response) { code = resp.(*kmsg.HeartbeatResponse).ErrorCode })
		return code
	}, 30 * time.Minute}
}

func stableConsumerMember(t *testing.T) stableMember {
	w := largeHarness(t, 1, 1)
	epoch := w.ask(joinRequest("A", 1)).MemberEpoch
	return stableMember{w, func() (code int16) {
		r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		r.Group = "g"
		r.MemberID = "A"
		r.MemberEpoch = epoch
		return w.ask(r).ErrorCode
	}, 45 * time.Second}
}

// A member is removed exactly one session timeout after its last heartbeat, regardless of how many
// heartbeats came before. A heartbeat does not reset the member's timer.
func TestSessionExpiresWithoutHeartbeats(t *testing.T) {
	for name, make := range map[string]func(*testing.T) stableMember{
		"classic": stableClassicMember, "consumer": stableConsumerMember,
	} {
		t.Run(name, func(t *testing.T) {
			w := make(t)
			alive := func(want bool) {
				t.Helper()
				if c := w.beat(); (c == 0) != want {
					t.Fatalf("%v after it came: %s", w.now.Sub(time.Unix(1000, 0)), code(c))
				}
			}
			alive(true)
			for range 50 {
				before := w.timers[w.sessionKey()]
				alive(true)
				if after := w.timers[w.sessionKey()]; !after.Equal(before) {
					t.Fatalf("a heartbeat moved the timer from %v to %v", before, after)
				}
				w.advance(w.session / 10)
			}
			alive(true)
			w.advance(w.session - 1)
			alive(true)
			w.advance(w.session)
			alive(false)
			w.check()
		})
	}
}

// sessionKey returns the session timer key of the only member of g.
func (w *harness) sessionKey() string {
	g := w.m.groups["g"]
	if g.consumer != nil {
		return sessionTimer("g", g.consumer.ids()[0])
	}
	return sessionTimer("g", g.classic.ordered()[0].id)
}

// If the session timeout is lowered, the session expires at the new time, although the timer was
// set for later.
func TestASessionMadeShorterEndsSooner(t *testing.T) {
	w := largeHarness(t, 1, 1)
	timeout := 45 * time.Second
	w.cfg.Settings = func(map[string]string) Settings {
		return Settings{Session: timeout, HeartbeatInterval: time.Second}
	}
	w.load()
	epoch := w.ask(joinRequest("A", 1)).MemberEpoch
	beat := func() int16 {
		r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		r.Group = "g"
		r.MemberID = "A"
		r.MemberEpoch = epoch
		return w.ask(r).ErrorCode
	}
	beat()
	beat()
	timeout = 10 * time.Second
	beat()
	w.advance(timeout - 1)
	if c := beat(); c != 0 {
		t.Errorf("before it ends: %s", code(c))
	}
	w.advance(timeout)
	if c := beat(); code(c) != "UNKNOWN_MEMBER_ID" {
		t.Errorf("after it: %s", code(c))
	}
}

// A classic member that switches to the consumer protocol under the same ID gets that protocol's
// session timeout immediately. The other members keep theirs.
func TestAMemberThatChangesItsProtocolHasTheNewSession(t *testing.T) {
	w := largeHarness(t, 1, 1)
	var j *kmsg.JoinGroupResponse
	w.joinClassic("", subscribes("t0"), func(r *kmsg.JoinGroupResponse) { j = r })
	w.advance(w.cfg.InitialDelay)
	if r := w.ask(joinRequest(j.MemberID, 1)); r.ErrorCode != 0 {
		t.Fatal(code(r.ErrorCode))
	}
	w.check()
	w.advance(45 * time.Second)
	if r := w.ask(joinRequest("B", 1)); r.ErrorCode != 0 || len(w.m.groups["g"].consumer.members) != 1 {
		t.Errorf("%s, members %v", code(r.ErrorCode), w.m.groups["g"].consumer.ids())
	}
}
