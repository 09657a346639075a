package link

import (
	"time"

	"ottla.dev/ottla/internal/sys/wakeup"
)

// WithoutController returns how long a successful heartbeat is overdue. With an interval of 2 s and the last accepted
// heartbeat 7 s ago, that is 5 s. A broker that has lost the controllers still responds to clients, so package node
// uses this time to report the condition.
//
// The result is 0 before the first heartbeat and after a controlled shutdown, so that a starting or stopping broker
// does not look disconnected.
func (l *Link) WithoutController() time.Duration {
	if wakeup.IsClosed(l.left) {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.accepted.IsZero() {
		return 0
	}
	return max(0, time.Since(l.accepted)-l.cfg.Heartbeat)
}
