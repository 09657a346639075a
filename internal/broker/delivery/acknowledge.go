package delivery

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/coord/share"
	"ottla.dev/ottla/internal/kafka/model"
)

// A member of a share group holds a lock on each record that it has acquired. This file has the ways in which a lock
// ends: the member acknowledges the record, its session ends, or the lock times out.
//
// Say a member holds offsets 10 to 12, and accepts 10, releases 11 and rejects 12. Offset 10 is complete. Offset 11 is
// delivered again, unless it has reached the delivery limit. Offset 12 is archived, which means never delivered again;
// if the group has a dead-letter topic, the record is first reported there. A timeout and the end of a session count as
// releases.

// Ack is a type of acknowledgement, with the values of Kafka's protocol.
type Ack = int8

// The types of acknowledgement.
const (
	Gap     Ack = 0 // there is no record at the offset
	Accept  Ack = 1
	Release Ack = 2
	Reject  Ack = 3
	Renew   Ack = 4 // restarts the lock timeout (KIP-1222)
)

// Acks acknowledges a range of offsets, with one type for all of them or one for each.
type Acks struct {
	First, Last model.Offset
	Types       []Ack
}

// Error is a Kafka error with a specific message.
type Error struct {
	Code    *kerr.Error
	Message string
}

func (e *Error) Error() string { return e.Message }

// Unwrap returns the Kafka error.
func (e *Error) Unwrap() error { return e.Code }

// Validate returns an error if acknowledgements are malformed. renews reports whether the request
// may renew locks.
func Validate(list []Acks, renews bool) error {
	previous := model.NoOffset
	for _, a := range list {
		if a.First > a.Last || a.First < previous {
			return &Error{
				kerr.InvalidRequest, "The acknowledgement batches must be in ascending order and must not overlap.",
			}
		}
		if n := len(a.Types); n == 0 || n > 1 && a.Last-a.First != model.Offset(n-1) {
			return &Error{kerr.InvalidRequest, "An acknowledgement batch must have one type, or one for each offset."}
		}
		for _, t := range a.Types {
			if t < Gap || t > Renew || t == Renew && !renews {
				return &Error{
					kerr.InvalidRequest,
					"The acknowledgement type is unknown, or is a renewal in a request without IsRenewAck.",
				}
			}
		}
		previous = a.Last
	}
	return nil
}

// Acknowledge applies a member's acknowledgements, which must have passed Validate. It applies all of them, or none if
// it returns an error. Offsets below the start offset are ignored.
//
// wait is the number of the write to the share coordinator that makes the outcome durable (see TakeWrite), or 0 if
// there is nothing to wait for.
func (p *Partition) Acknowledge(member string, list []Acks, rules Rules, now time.Time) (wait uint64, _ error) {
	// Turn the acknowledgements into ranges of one type each, merging adjacent offsets.
	var few [4]edit
	edits := few[:0]
	renewsOnly := true
	for _, a := range list {
		for i, t := range a.Types {
			if n := len(edits) - 1; n >= 0 && edits[n].last >= p.end || n > 0 && edits[n].first <= edits[n-1].last {
				// The last edit is beyond the records in flight, or overlaps its predecessor, so checkHeld will reject
				// it. Stopping here keeps a huge request from allocating more edits than there are records in flight.
				break
			}
			e := edit{max(a.First, p.start), a.Last, t}
			if len(a.Types) > 1 {
				e.last = a.First + model.Offset(i)
				e.first = max(e.last, p.start)
			}
			renewsOnly = renewsOnly && t == Renew
			switch n := len(edits) - 1; {
			case e.first > e.last: // entirely below the start offset
			case n >= 0 && edits[n].kind == t && edits[n].last+1 == e.first:
				edits[n].last = e.last
			default:
				edits = append(edits, e)
			}
		}
	}

	// Check every range before changing any, because a change cannot be rolled back.
	if err := p.checkHeld(member, edits, rules); err != nil {
		return 0, err
	}
	p.update(edits, func(s *span, kind Ack) {
		switch kind {
		case Gap:
			p.set(s, share.Archived)
		case Accept:
			p.Stats.Accepted += s.len()
			p.set(s, share.Acknowledged)
		case Release:
			p.Stats.Released += s.len()
			p.release(s, rules, now)
		case Reject:
			p.Stats.Rejected += s.len()
			p.giveUp(s, rules, true)
		case Renew:
			p.Stats.Renewed += s.len()
			s.at = p.lockEnd(rules, now)
		}
	})
	p.normalize()
	// Locks exist only in memory, so a renewal needs no write.
	if renewsOnly {
		return 0, nil
	}
	return p.Pending(), nil
}

// checkHeld returns an error unless the member holds the lock of every offset in edits.
func (p *Partition) checkHeld(member string, edits []edit, rules Rules) error {
	spans := p.spans
	previous := model.NoOffset
	for _, e := range edits {
		switch {
		case len(p.spans) == 0 || e.first <= previous:
			return &Error{kerr.InvalidRecordState, "The record is not acquired."}
		case e.last >= p.end:
			return &Error{kerr.InvalidRequest, "The acknowledged offset is past the acquired records."}
		}
		// The spans cover every offset below p.end, so this loop finds a span.
		for spans[0].last < e.first {
			spans = spans[1:]
		}
		for i := 0; i < len(spans) && spans[i].first <= e.last; i++ {
			if spans[i].status != share.Acquired {
				return &Error{
					kerr.InvalidRecordState,
					"The record is not acquired; its lock may have expired (share.record.lock.duration.ms).",
				}
			}
			if spans[i].owner != member {
				return &Error{
					kerr.InvalidRecordState,
					"The record is acquired by another member; this member's lock may have expired (share.record.lock.duration.ms).",
				}
			}
		}
		if e.kind == Renew && !rules.Renew {
			return &Error{kerr.InvalidRecordState, "Renewing acquisition locks is not enabled for the group."}
		}
		previous = e.last
	}
	return nil
}

// release makes records available again after the back-off, unless they have reached the delivery limit.
func (p *Partition) release(s *span, rules Rules, now time.Time) {
	if int(s.count) < rules.Limit {
		p.set(s, share.Available)
		p.hold(s, p.elapsed(now), rules, now)
		return
	}
	p.Stats.Exhausted += s.len()
	p.giveUp(s, rules, false)
}

// giveUp ends the delivery of records that were rejected or have reached the delivery limit. With a dead-letter topic
// they stay Archiving until the caller has written their dead letters and calls Archive.
func (p *Partition) giveUp(s *span, rules Rules, rejected bool) {
	if !rules.DeadLetters {
		p.set(s, share.Archived)
		return
	}
	p.set(s, share.Archiving)
	s.rejected = rejected
}

// ReleaseAll releases the records that a member holds, when its session ends.
func (p *Partition) ReleaseAll(member string, rules Rules, now time.Time) {
	for i := range p.spans {
		if s := &p.spans[i]; s.status == share.Acquired && s.owner == member {
			p.Stats.Released += s.len()
			p.release(s, rules, now)
		}
	}
	p.normalize()
}

// Expire releases the records whose locks have timed out, and ends the waits that are over. It returns the time at
// which the next lock or wait ends, or the zero time if none remains.
func (p *Partition) Expire(rules Rules, now time.Time) (next time.Time) {
	elapsed := p.elapsed(now)
	for i := range p.spans {
		s := &p.spans[i]
		if s.status == share.Acquired && s.at <= elapsed {
			p.Stats.Expired += s.len()
			p.release(s, rules, now)
		}
		end := s.at
		if s.waiting {
			end += rules.Schedule().Wait(s.count)
		}
		switch {
		case s.waiting && end <= elapsed:
			s.waiting = false
			s.at = 0
		case !s.waiting && s.status != share.Acquired:
		case next.IsZero() || end < next.Sub(p.origin):
			next = p.origin.Add(end)
		}
	}
	p.normalize()
	return next
}
