package engine

// noHolder is the holder of a Clock that follows the wall clock.
const noHolder = -1

// maxUnconfirmed is for how many milliseconds a partition may not be known to be at its end, before it is taken
// to be unreachable. Its silence then starts again, because producers cannot deliver their records either.
const maxUnconfirmed = 2000

// Clock derives the watermark of a partitioned input: the lowest of the partitions' highest times,
// minus the grace period. A partition that is read to its end and has been silent for the idle time
// does not count. If no partition counts, time follows the wall clock, unless there has never been a record.
// All times are milliseconds.
type Clock struct {
	grace, idle int64
	partitions  map[int32]*partitionTime
	watermark   int64
	holder      int32 // the partition with the lowest time; noHolder if none counts
	stale       bool  // the holder may have changed
}

type partitionTime struct {
	highest     int64 // Start until a record has a time
	silentSince int64 // the wall time since which it has been silent
	atEnd       int64 // the wall time at which it was last known to be read to its end
	idle        bool
}

// NewClock returns a clock without partitions. If idle is 0, partitions always count.
func NewClock(grace, idle int64) *Clock {
	return &Clock{grace: grace, idle: idle, partitions: map[int32]*partitionTime{}, watermark: Start, holder: noHolder}
}

// Report tells the clock the state of a partition at the wall time now: whether it has new records,
// and whether it is known to have no more. It must precede Observe for those records.
func (c *Clock) Report(partition int32, now int64, active, atEnd bool) {
	p := c.partitions[partition]
	if p == nil {
		p = &partitionTime{highest: Start, silentSince: now, atEnd: now}
		c.partitions[partition] = p
	}
	if active && c.holder == noHolder {
		c.wake(now)
	}
	if atEnd {
		p.atEnd = now
	}
	if active || now-p.atEnd > maxUnconfirmed {
		p.silentSince = now
	}
	p.idle = c.idle > 0 && atEnd && now-p.silentSince >= c.idle
	c.stale = true
}

// wake makes all partitions count again. A load reaches them at slightly different times, and the first must
// not make the records of the others late.
func (c *Clock) wake(now int64) {
	for _, p := range c.partitions {
		p.silentSince = now
		p.idle = false
	}
}

// Observe notes the time of a record.
func (c *Clock) Observe(partition int32, t int64) {
	if p := c.partitions[partition]; t > p.highest {
		p.highest = t
		// Only progress of the slowest partition can raise the watermark.
		c.stale = c.stale || partition == c.holder
	}
}

// Watermark returns the watermark at the wall time now. It never decreases.
func (c *Clock) Watermark(now int64) int64 {
	if !c.stale || len(c.partitions) == 0 {
		return c.watermark
	}
	lowest := End
	highest := Start
	c.holder = noHolder
	c.stale = false
	for id, p := range c.partitions {
		highest = max(highest, p.highest)
		// The lower ID wins a tie, so that the holder does not depend on the order of the map.
		if !p.idle && (p.highest < lowest || p.highest == lowest && id < c.holder) {
			lowest = p.highest
			c.holder = id
		}
	}
	switch {
	case c.holder != noHolder:
	case highest == Start: // the wall clock says nothing about a history still to come
		lowest = Start
	default:
		lowest = max(highest, now)
	}
	c.watermark = max(c.watermark, Add(lowest, -c.grace))
	return c.watermark
}

// Holder returns the partition that determined the last watermark, or -1 for the wall clock, and
// whether another partition is ahead of it.
func (c *Clock) Holder() (partition int32, behind bool) {
	if c.holder < 0 {
		return noHolder, false
	}
	for _, p := range c.partitions {
		behind = behind || p.highest > c.partitions[c.holder].highest
	}
	return c.holder, behind
}
