package link

import "time"

// WithoutController returns the time since the controller last accepted a heartbeat, beyond the
// heartbeat interval. It is 0 before the first heartbeat and after a controlled shutdown.
func (l *Link) WithoutController() time.Duration {
	select {
	case <-l.left:
		return 0
	default:
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.accepted.IsZero() {
		return 0
	}
	return max(0, time.Since(l.accepted)-l.cfg.Heartbeat)
}
