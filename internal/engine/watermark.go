package engine

// noHolder is the value of Clock.holder while no partition holds the watermark back.
const noHolder = -1

// maxUnconfirmed is how many milliseconds may pass without a confirmation that a partition has been read to its end.
// After that, the partition is taken to be unreachable.
const maxUnconfirmed = 2000

// Clock derives the watermark of a topic for a live query. If partition 0 has reached 10:05 and partition 1 only 10:02,
// records from 10:03 are still to come. So the watermark is the lowest of the partitions' highest event times, minus a
// grace period.
//
// By that rule alone, a partition without traffic would keep all windows open for ever. So a partition that has been
// read to its end and has been silent for the idle time is ignored. If all partitions are idle, the watermark follows
// the wall clock, unless there has never been a record. All times are milliseconds.
type Clock struct {
	grace, idle int64
	partitions  map[int32]*partitionTime
	watermark   int64
	holder      int32 // the partition with the lowest time; noHolder if all are idle
	stale       bool  // the watermark and its holder must be computed again
}

type partitionTime struct {
	highest     int64 // Start until a record has a time
	silentSince int64 // the wall time from which the idle time is measured
	atEnd       int64 // the wall time at which the partition was last known to be read to its end
	idle        bool
}

// NewClock returns a clock without partitions. If idle is 0, no partition ever becomes idle.
func NewClock(grace, idle int64) *Clock {
	return &Clock{grace: grace, idle: idle, partitions: map[int32]*partitionTime{}, watermark: Start, holder: noHolder}
}

// Report sets the state of a partition at the wall time now: whether it has new records (active), and whether it is
// known to have no more (atEnd). It must precede the calls of Observe for the new records.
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
	// An outage is not silence: producers cannot reach the partition either, and will deliver their records afterwards.
	if active || now-p.atEnd > maxUnconfirmed {
		p.silentSince = now
	}
	p.idle = c.idle > 0 && atEnd && now-p.silentSince >= c.idle
	c.stale = true
}

// wake ends the idleness of all partitions. When traffic resumes, it reaches the partitions at slightly different
// times, and the first partition must not make the records of the others late.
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
	// The topic is still empty. Following the wall clock would make old records late if they are loaded afterwards.
	case highest == Start:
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
