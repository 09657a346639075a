package delivery

import (
	"time"

	"ottla.dev/ottla/internal/coord/share"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file chooses the records that a member of a share group gets. The package does no I/O, so a fetch takes two
// calls: Next returns the offsets to read from the log, and Acquire locks the records that the read has found. Released
// records come before records that have never been delivered.
//
// Records that keep failing need care. Say one record in a batch of 100 crashes every consumer. If the batch were
// always delivered whole, all 100 records would reach the delivery limit and be dropped. So, as in Kafka, records that
// have used half of their attempts are suspect: they are delivered in ever smaller sets, and alone on the last attempt.

// Want describes a member's request for the records of one partition.
type Want struct {
	Member  string
	Records int64 // at least 1
	// Strict makes Records a hard limit (share.acquire.mode=record_limit). Otherwise the last batch
	// is acquired to its end.
	Strict bool
}

// Batch describes a record batch in the log.
type Batch struct {
	First, Last model.Offset
	Skip        bool  // it has nothing to deliver, like a transaction marker or an aborted batch
	Timestamp   int64 // the latest of its records, in Unix milliseconds; -1 if they have none
	Size        int64 // in bytes
}

// acquirable reports whether the records can be delivered now. A released record must wait until the release, with its
// delivery count, is durable. Otherwise a leader change could forget any number of its deliveries.
func (s *span) acquirable() bool { return s.status == share.Available && s.write == 0 && !s.waiting }

// suspect reports whether records with this delivery count have failed so often that one of them may be crashing its
// consumers.
func (r Rules) suspect(count int16) bool { return int(count) >= max(2, (r.Limit+1)/2) }

// lastAttempt reports whether records with this delivery count have one delivery left, and must be delivered alone.
// That does not apply to a limit of 2, where a single failure would trigger it.
func (r Rules) lastAttempt(count int16) bool { return r.Limit > 2 && int(count) >= r.Limit-1 }

// Next returns the inclusive range of offsets to read in order to acquire at most the given number of records. The
// range may lie beyond the end of the log. ok is false if nothing can be acquired until the state changes.
func (p *Partition) Next(records int64, rules Rules) (from, through model.Offset, ok bool) {
	from, through, _ = p.plan(p.start, records, rules)
	return from, through, from <= through
}

// plan implements Next for the offsets from lowest on. exact means that through must not be rounded
// up to the end of a batch.
func (p *Partition) plan(lowest model.Offset, records int64, rules Rules) (from, through model.Offset, exact bool) {
	// A new group gets nothing until its start offset is stored. The next leader might otherwise choose a later start
	// offset, and skip records that were delivered but not processed.
	if p.durable == model.NoOffset {
		return 0, -1, false
	}
	// The range starts empty. take extends it over as much of first..last as the member still wants.
	from = 0
	through = -1
	take := func(first, last model.Offset) {
		if from > through {
			from = first
		}
		through = first + model.Offset(min(records-1, int64(last-first)))
		records -= int64(through-first) + 1
	}

	// First take the available records among the records in flight.
	var passed int64 // the waiting records after through
	for i := 0; i < len(p.spans) && records > 0; i++ {
		s := &p.spans[i]
		if s.waiting && from <= through {
			// Without this limit, each fetch would read the headers of all waiting batches on its way to new records.
			if passed += s.len(); passed > maxPassedRecords {
				return from, through, exact
			}
		}
		if !s.acquirable() || s.last < lowest {
			continue
		}
		passed = 0
		switch started := from <= through; {
		case started && (rules.lastAttempt(s.count) || rules.suspect(s.count) != exact):
			// Do not mix suspect records with other records, and add no record that is on its last attempt.
			return from, through, true
		case rules.lastAttempt(s.count):
			exact = true
			records = 1
		case !started && rules.suspect(s.count):
			exact = true
			records = min(records, p.suspectLimit(s.count, rules))
		}
		take(max(s.first, lowest), s.last)
	}
	// Then add new records, as far as the window (share.partition.max.record.locks) allows. The window starts at the
	// durable start offset, which bounds the records that are delivered again after a leader change. The last condition
	// guards against an overflow of the offset.
	room := p.room(rules)
	if records > 0 && room > 0 && !exact && p.end+model.Offset(room) > p.end {
		take(p.end, p.end+model.Offset(room)-1)
	}
	return from, through, exact
}

// room returns how many more records may be in flight.
func (p *Partition) room(rules Rules) int64 {
	return int64(rules.Window) - p.Gaps.Count(int64(p.durable), int64(p.end))
}

// suspectLimit returns how many suspect records with the given delivery count to deliver together: half of all suspect
// records that are available, and half again for each further failure.
func (p *Partition) suspectLimit(count int16, rules Rules) int64 {
	var n int64
	for i := range p.spans {
		if s := &p.spans[i]; s.acquirable() && rules.suspect(s.count) {
			n += s.len()
		}
	}
	for ; rules.suspect(count); count-- {
		n /= 2
	}
	return max(1, n)
}

// Acquire locks records for a member, and returns them with their delivery counts. batches are the consecutive batches
// that a read at offset from returned; there must be at least one.
func (p *Partition) Acquire(
	want Want, from model.Offset, batches []Batch, rules Rules, now time.Time,
) (acquired []share.Range) {
	// Plan again, because the state may have changed while the caller was reading the log.
	first, through, exact := p.plan(from, want.Records, rules)
	last := batches[len(batches)-1].Last
	if first > through {
		return nil
	}

	// Find the offsets with nothing to deliver: batches marked Skip, and the holes that compaction has left between
	// batches. They are archived below, or the start offset could never pass them.
	var skipped []edit
	at := from
	for _, b := range batches {
		if b.Skip {
			skipped = append(skipped, edit{first: at, last: b.Last})
		} else if b.First > at {
			skipped = append(skipped, edit{first: at, last: b.First - 1})
		}
		// The member receives whole batches anyway, so it also acquires the rest of the last batch.
		if !want.Strict && !exact && b.First <= through && through < b.Last {
			through = b.Last
		}
		at = b.Last + 1
	}
	p.extend(last)
	p.archiveAvailable(skipped)
	if rules.Delay > 0 {
		p.holdDelayed(batches, rules, now)
	}
	if rules.Delay > 0 || rules.Backoff > 0 {
		through = min(through, p.denseEnd(batches))
	}

	// Lock the range, except for records that are not available, and suspect records that only the rounding to a whole
	// batch has included.
	until := p.lockEnd(rules, now)
	p.update([]edit{{first: first, last: min(through, last)}}, func(s *span, _ Ack) {
		switch {
		case !s.acquirable() || !exact && rules.suspect(s.count):
		case int(s.count) >= rules.Limit: // the limit was lowered, so release gives up on these records
			p.release(s, rules, now)
		default:
			s.state = state{status: share.Acquired, count: s.count + 1, owner: want.Member, at: until}
			acquired = share.Append(acquired, s.export())
			p.Stats.Acquired += s.len()
		}
	})
	p.normalize()
	return acquired
}

// Truncate archives the available records below the log start offset, which retention or DeleteRecords has removed.
// Acquired records stay, because their members can still acknowledge them.
func (p *Partition) Truncate(logStart model.Offset) {
	if logStart > p.start {
		p.extend(logStart - 1)
		p.archiveAvailable([]edit{{first: p.start, last: logStart - 1}})
		p.normalize()
	}
}

func (p *Partition) archiveAvailable(edits []edit) {
	if len(edits) == 0 {
		return
	}
	p.update(edits, func(s *span, _ Ack) {
		if s.status == share.Available {
			p.set(s, share.Archived)
		}
	})
}
