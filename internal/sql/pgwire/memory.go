package pgwire

import (
	"context"

	"ottla.dev/ottla/internal/data/sqlstate"
)

const (
	// maxHeld limits the statements, portals and savepoints of a connection. Each counts as the message that made it,
	// plus objectOverhead, which thereby limits their number.
	maxHeld        = 32 << 20
	objectOverhead = 4 << 10

	// planningFactor is how many times its parsed form a statement takes with its tokens and its plan.
	planningFactor = 3
	// smallWeight is that of a statement whose planning is not worth counting.
	smallWeight = 64 << 10
	// freeHeld is what a connection may hold outside the server's pool, so that the prepared statements of other
	// connections cannot keep it from running any statement at all.
	freeHeld = 256 << 10
)

// connMemory is what a connection holds, in bytes.
type connMemory struct {
	messages int   // see maxHeld
	held     int64 // the memory of its statements, portals and savepoints
	pooled   int64 // the part of held that comes from the server's pool
	planning int64 // from the pool, for the current message
}

// hold accounts for an object that the connection keeps. size is that of its message, and weight what it takes beyond that.
func (c *conn) hold(size int, weight int64) error {
	m := &c.memory
	if m.messages+size+objectOverhead > maxHeld {
		return sqlstate.Errorf(sqlstate.ProgramLimitExceeded,
			"too many prepared statements, portals and savepoints: a connection may hold %d MiB, and each counts "+
				"as %d KiB plus its text; close some", maxHeld>>20, objectOverhead>>10)
	}
	held := m.held + int64(size) + weight
	if more := held - freeHeld - m.pooled; more > 0 {
		if err := c.server.memory.Hold(more); err != nil {
			return err
		}
		m.pooled += more
	}
	m.held = held
	m.messages += size + objectOverhead
	return nil
}

func (c *conn) drop(size int, weight int64) {
	m := &c.memory
	m.messages -= size + objectOverhead
	m.held -= int64(size) + weight
	if less := m.pooled - max(m.held-freeHeld, 0); less > 0 {
		c.server.memory.Drop(less)
		m.pooled -= less
	}
}

// weight returns what a portal takes beyond its message. It keeps its statement, even if the client closes that.
func (p *portal) weight() int64 {
	weight := p.statement.weight
	for _, v := range p.params {
		weight += int64(len(v.S))
	}
	return weight
}

// reserveToPlan waits for the memory to parse and plan a statement, and keeps it until endMessage. A statement may take
// two thirds of the pool, which leaves the share that it needs to run.
func (c *conn) reserveToPlan(weight int64) error {
	if weight <= smallWeight || c.memory.planning > 0 {
		return nil
	}
	s := c.server
	bytes := planningFactor * weight
	share := s.cfg.Memory / 3
	if bytes > 2*share {
		return sqlstate.Errorf(sqlstate.ProgramLimitExceeded,
			"statement too large: planning it takes about %d MiB, and the limit is %d MiB, two thirds of "+
				"ottla.sql.listener.memory.bytes; split its list, or raise that property", bytes>>20+1, 2*share>>20)
	}
	return c.interruptible(false, func(ctx context.Context) error {
		// A statement that needs more than a share is planned alone, so two never wait for each other's second part.
		if err := s.planning.Acquire(ctx, min(bytes, share)); err != nil {
			return err
		}
		for reserved := int64(0); reserved < bytes; {
			taken, err := s.memory.Acquire(ctx, bytes-reserved)
			if err != nil {
				s.memory.Release(reserved)
				s.planning.Release(min(bytes, share))
				return err
			}
			reserved += taken
		}
		c.memory.planning = bytes
		return nil
	})
}

// endMessage releases what the connection needed for one message.
func (c *conn) endMessage() {
	c.ticket.Release()
	if c.memory.planning > 0 {
		c.server.memory.Release(c.memory.planning)
		c.server.planning.Release(min(c.memory.planning, c.server.cfg.Memory/3))
		c.memory.planning = 0
	}
}
