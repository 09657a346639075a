package task

import (
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A heartbeatGate suspends a consumer's own heartbeats while its task rests. kgo has no call for that, but it starts
// the timer for a heartbeat only when it gets the previous response, and a hook can hold that back.
//
// Later responses on the same connection wait too, so every other request ends the hold. The next heartbeat is then
// held again.
type heartbeatGate struct {
	mu      sync.Mutex
	closed  bool
	broker  *int32        // the ID of the one that got the latest heartbeat; nil before the first
	release chan struct{} // closed to pass the response to the latest heartbeat; nil if that is not held
}

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (g *heartbeatGate) OnBrokerWrite(broker kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.Fetch.Int16() { // has a connection of its own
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

// close holds the responses to heartbeats from the next one on.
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

// coordinator returns the group's coordinator, through another client. That saves the client a lookup for each request.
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

// pass ends the current hold, if there is one.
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
