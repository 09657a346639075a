package wire

// firstCharge is the initial memory reservation of a frame whose memory is reserved incrementally.
// Later reservations are larger than smallCharge, so they wait in the Budget's queue for large
// charges, whose head can use the overflow slot.
const firstCharge = smallCharge

// pendingFrame is a frame whose length has been read but whose payload may not have arrived.
type pendingFrame struct {
	n      int   // declared payload size in bytes
	factor int64 // bytes charged per payload byte
	grant  grant
	// reserved is how many of the n bytes the grant covers, and the size limit of the frame's
	// buffer. It equals n if the whole frame was granted up front.
	reserved int
}

// admit reserves memory for a frame of which have bytes are buffered. It reserves the whole frame
// if the budget allows, and otherwise the buffered bytes or a small initial charge.
func (c *Conn) admit(f *pendingFrame, have int) error {
	var ok bool
	if f.grant, ok = c.srv.cfg.Budget.tryAcquire(int64(f.n) * f.factor); ok {
		f.reserved = f.n
		return nil
	}
	return c.reserve(f, max(have, firstCharge/int(f.factor)))
}

// reserve replaces the frame's grant with one that covers size bytes. The caller must release the
// old grant. It may block.
func (c *Conn) reserve(f *pendingFrame, size int) error {
	size = min(size, f.n)
	c.rd.pending = 0
	c.flush()
	c.rd.shrink(&c.srv.pool)
	g, ok := c.srv.cfg.Budget.acquire(c.done, int64(size)*f.factor, int64(f.n)*f.factor)
	if !ok {
		return ErrClosed
	}
	if g.overflow {
		size = f.n
	}
	f.grant = g
	f.reserved = size
	return nil
}

// receive reads a frame's payload. If the whole frame is reserved, it uses one buffer of the final
// size. Otherwise it doubles the buffer whenever it is full, which costs an extra copy and happens
// only under memory pressure. The caller must release the buffer and f.grant, even on error.
func (c *Conn) receive(f *pendingFrame) (frame *buf, payload []byte, err error) {
	pool := &c.srv.pool
	frame, payload, have := c.rd.take(pool, f.reserved)
	c.rd.last = f.n
	for {
		if have < len(payload) {
			if err = c.readBody(payload[have:]); err != nil {
				return frame, payload, err
			}
			have = len(payload)
		}
		if have == f.n {
			return frame, payload, nil
		}
		old := f.grant
		if err = c.reserve(f, 2*have); err != nil {
			return frame, payload, err
		}
		grown := pool.get(f.reserved)
		copy(grown.b, payload)
		pool.put(frame)
		c.srv.cfg.Budget.release(old)
		frame = grown
		payload = grown.b[:f.reserved:f.reserved]
	}
}
