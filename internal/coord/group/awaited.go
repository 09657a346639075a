package group

import (
	"encoding/json"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/rebalance"
)

// phaseTimer sets the timer that ends the join or the sync phase, and keeps its time for awaited.
func (op *operation) phaseTimer(key string, after time.Duration) {
	op.g.classic.phaseEnds = op.Now.Add(after)
	op.timer(key, after)
}

// addAwaited adds ottlatag.Rebalance to the description of a classic group, if the request asks for it.
func (c *classic) addAwaited(request, response *kmsg.Tags, now time.Time) {
	request.Each(func(tag uint32, value []byte) {
		if tag != ottlatag.Rebalance || string(value) != rebalance.Ask {
			return
		}
		if text, err := json.Marshal(c.awaited(now)); err == nil {
			response.Set(ottlatag.Rebalance, text)
		}
	})
}

// awaited returns what the group's rebalance waits for.
func (c *classic) awaited(now time.Time) rebalance.Wait {
	w := rebalance.Wait{RemainingMs: max(0, c.phaseEnds.Sub(now).Milliseconds())}
	var isAwaited func(*member) bool
	switch {
	case c.state == preparing && c.initial:
		w.Phase = rebalance.Delay
		return w
	case c.state == preparing:
		w.Phase = rebalance.Join
		w.Pending = len(c.pending)
		isAwaited = func(m *member) bool { return m.join == 0 }
	case c.state == completing: // the leader's request completes the rebalance, even if other members have sent none
		w.Phase = rebalance.Assign
		isAwaited = func(m *member) bool { return m.id == c.leader }
	case c.state == stable && !c.synced() && w.RemainingMs > 0:
		w.Phase = rebalance.Sync
		isAwaited = func(m *member) bool { return !m.synced }
	default:
		return rebalance.Wait{}
	}
	for _, m := range c.ordered() {
		if !isAwaited(m) {
			continue
		}
		out := rebalance.Member{ID: m.id, Client: m.clientID, Host: m.clientHost, Static: m.instance != nil}
		if left := m.deadline.ends.Sub(now); left > 0 {
			out.SessionMs = left.Milliseconds()
			out.SilentMs = max(0, m.session-left).Milliseconds()
		}
		w.Members = append(w.Members, out)
	}
	return w
}
