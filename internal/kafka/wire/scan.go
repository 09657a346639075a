package wire

import "time"

// Bounds on the scan interval, which is a quarter of the shortest timeout. A timeout is therefore
// detected up to 25% late.
const (
	minScan = 10 * time.Millisecond
	maxScan = 5 * time.Second
)

// contendedStall is the stall timeout of a frame that holds memory while other frames wait for the
// budget.
const contendedStall = 2 * time.Second

// watch is the timeout scan's state for one connection. It is guarded by Conn.mu.
type watch struct {
	progress uint64    // Conn.progress at the last scan
	since    time.Time // when the scan first saw that value
}

// lastProgress returns when the connection last made progress, or the zero time if it has not been
// scanned yet.
func (c *Conn) lastProgress() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.progress.Load() != c.seen.progress {
		return time.Now()
	}
	return c.seen.since
}

// CloseWaiting closes the connections that have an outstanding request and have made no progress for
// the given time, unless spare returns true for the API key of their oldest request. Progress is
// sampled, so the caller must call it repeatedly.
func (s *Server) CloseWaiting(limit time.Duration, spare func(key int16) bool, cause error) {
	now := time.Now()
	for _, c := range s.list() {
		c.mu.Lock()
		waiting := c.stillLocked(now) >= limit && c.queue.count > 0 && !c.closed
		spared := c.queue.head != nil && spare(c.queue.head.Key)
		c.mu.Unlock()
		if waiting && !spared {
			go c.close(cause) // closing waits for a sendfile in progress
		}
	}
}

// stillLocked samples the connection's progress, and returns for how long it has made none.
func (c *Conn) stillLocked(now time.Time) time.Duration {
	if p := c.progress.Load(); p != c.seen.progress || c.seen.since.IsZero() {
		c.seen = watch{p, now}
	}
	return now.Sub(c.seen.since)
}

// scanLoop periodically checks all connections for timeouts. One pass over a few thousand
// connections is cheaper than a timer per connection, which every request would have to reset.
// Requests only increment a progress counter.
func (s *Server) scanLoop() {
	every := min(s.cfg.StallTimeout, s.cfg.WriteTimeout)
	if s.cfg.IdleTimeout > 0 {
		every = min(every, s.cfg.IdleTimeout)
	}
	every = min(max(every/4, minScan), maxScan)
	t := time.NewTicker(min(every, contendedStall/4))
	defer t.Stop()
	var last time.Time
	for {
		select {
		case now := <-t.C:
			if now.Sub(last) < every && s.cfg.Budget.Waiting() == 0 {
				continue
			}
			last = now
			s.pipes.sweep(false)
			for _, c := range s.list() {
				c.scan(now)
			}
		case <-s.drained:
			s.pipes.sweep(true)
			return
		}
	}
}

// scan closes the connection if it has made no progress for too long.
func (c *Conn) scan(now time.Time) {
	cfg := &c.srv.cfg
	c.mu.Lock()
	outstanding := c.queue.count
	writing := c.queue.writing
	still := c.stillLocked(now)
	c.mu.Unlock()
	switch phase := c.phase.Load(); {
	case writing:
		if still >= cfg.WriteTimeout {
			c.close(ErrStalled)
		}
	case phase == phaseFrame:
		if still >= cfg.StallTimeout {
			c.close(ErrStalled)
		}
	case phase == phaseBody:
		if still >= cfg.StallTimeout || still >= contendedStall && cfg.Budget.Waiting() > 0 {
			c.close(ErrStalled)
		}
	case phase == phaseIdle && outstanding == 0:
		if cfg.IdleTimeout > 0 && still >= cfg.IdleTimeout {
			c.close(ErrIdle)
		}
	}
}
