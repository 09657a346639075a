package runtime

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// In a generation whose assignment the member did not get, another member may have run its tasks.
func TestALostAssignmentEndsContinuity(t *testing.T) {
	t.Parallel()
	var lose atomic.Bool
	c, err := dial(t.Context(), []kgo.Opt{newBed(t, 1).seeds, faulty(func(k kmsg.Key) fault {
		if k == kmsg.SyncGroup && lose.Swap(false) {
			return loseResponse
		}
		return pass
	})}, []string{"in"}, func(error) {})
	must(t, err)
	defer c.close()
	m := &member{coordinator: coordinator{conn: c, key: "app"}, name: "m", sessionTimeout: timeout}
	for i, lost := range []bool{false, true, false} {
		lose.Store(lost)
		_, _, continuous, err := m.join(t.Context(), subscription{Version: protocolVersion, Name: "m"})
		if err != nil || i > 0 && continuous == lost {
			t.Errorf("join %d, generation %d: continuous is %v, %v", i, m.generation, continuous, err)
		}
	}
	w := &worker{conn: c, member: m}
	cause := errors.New("offset out of range")
	if err := w.unlessReplaced(cause); !errors.Is(err, cause) {
		t.Errorf("a member got %v", err)
	}
	m.generation--
	if err := w.unlessReplaced(cause); !errors.As(err, new(abortError)) {
		t.Errorf("a replaced member got %v", err)
	}
}
