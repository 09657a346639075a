package task

import (
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A heartbeatGate suspends a consumer's own heartbeats while its sink is idle. idleMode then sends them on a shared
// connection, together with the heartbeats of other idle sinks. kgo has no call to suspend heartbeats. But it starts
// the timer for the next heartbeat only when it gets the previous response, so a closed gate blocks in the hook through
// which that response passes.
//
// Later responses on the same connection would be blocked too, such as the response to an offset commit. So any other
// request releases the held response, and the gate then holds the response to the next heartbeat.
type heartbeatGate struct {
	mu      sync.Mutex
	closed  bool
	broker  *int32        // the broker that got the latest heartbeat; nil before the first
	release chan struct{} // closed to pass the response to the latest heartbeat; nil if that is not held
}

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (g *heartbeatGate) OnBrokerWrite(broker kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.Fetch.Int16() { // fetches use a separate connection
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.passLocked()
	if key != kmsg.Heartbeat.Int16() {
		return
	}
	g.broker = new(broker.NodeID)
	if g.closed {
		g.release = make(chan struct{})
	}
}

// OnBrokerE2E implements kgo.HookBrokerE2E.
func (g *heartbeatGate) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e2e kgo.BrokerE2E) {
	if key != kmsg.Heartbeat.Int16() || e2e.Err() != nil {
		return
	}
	g.mu.Lock()
	release := g.release
	g.mu.Unlock()
	if release != nil {
		<-release
	}
}

// close makes the gate hold the responses to all further heartbeats.
func (g *heartbeatGate) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
}

// open lets the heartbeats continue.
func (g *heartbeatGate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = false
	g.passLocked()
}

// coordinator returns the broker that got the latest heartbeat, as a handle of another client. That client then need
// not look up the group's coordinator for each request.
func (g *heartbeatGate) coordinator(client *kgo.Client) kmsg.Requestor {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.broker == nil {
		return client
	}
	return client.Broker(int(*g.broker))
}

// holds reports whether the consumer waits for the response to a heartbeat.
func (g *heartbeatGate) holds() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.release != nil
}

// pass releases the held response, if there is one. The gate stays closed.
func (g *heartbeatGate) pass() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.passLocked()
}

func (g *heartbeatGate) passLocked() {
	if g.release != nil {
		close(g.release)
		g.release = nil
	}
}
