package storage

import (
	"errors"
	"math"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// Say a producer sets its timestamps in seconds, so its records date from 1970. By their timestamps, the next retention
// check would delete them. A batch that is already past retention.ms when it is appended is called late, and its
// retention counts from its arrival. A restored batch counts as late whatever its timestamp is.
//
// Kafka's formats have no place for the time of arrival, so a log keeps a list of its late offsets, in memory and in a
// file (retention_late_file.go). Most logs never have one. The list holds only times, so a change of retention.ms
// applies to late records as it does to all others.
//
// Each replica notes the late batches that it appends. A follower that catches up would also take ordinary old records
// for late, and a new replica of a tiered log never sees the remote records. Such followers adopt the leader's list.
//
// A truncation leaves the list alone. The records that reuse a listed offset arrive after the listed time, so the entry
// cannot keep them for longer than a retention period.

// Arrival is a range of offsets, [From, To), that has late records.
type Arrival struct {
	From model.Offset `json:"from"`
	To   model.Offset `json:"to"`
	// Time is when the last of these records arrived, in Unix milliseconds.
	Time int64 `json:"time"`
}

// Arrivals is a log's list of late records.
type Arrivals struct {
	// End is the offset up to which the list is complete.
	End  model.Offset `json:"end"`
	List []Arrival    `json:"list,omitempty"`
}

// maxArrivals bounds a log's list, which gets an entry for each segment with late records.
const maxArrivals = 1024

// arrivalState is a log's knowledge of its late records. Only the log's writer changes it.
type arrivalState struct {
	list []Arrival // guarded by Log.mu

	// unsavedFrom is the offset from which the file tells recovery to treat all records as late, or noLimit.
	unsavedFrom model.Offset
	dirty       bool // the file lacks changes of list
	arriving    bool // a late batch was appended since the last SaveArrivals

	// The leader of adoptedEpoch has listed all late records below adoptedEnd.
	adoptedEnd   model.Offset
	adoptedEpoch model.Epoch
}

// needArrivals returns the log's arrivalState, and creates it if necessary. It runs on the writer.
func (l *Log) needArrivals() *arrivalState {
	if l.arrivals == nil {
		l.mu.Lock()
		l.arrivals = &arrivalState{unsavedFrom: noLimit}
		l.mu.Unlock()
	}
	return l.arrivals
}

// advanceHorizon sets a time that the clock does not pass before the next sweep. It lets an append rule out a late
// batch without reading the clock.
func (s *Syncer) advanceHorizon() { s.horizon.Store(s.now().Add(2 * sweepEvery).UnixMilli()) }

// isLate reports whether a batch is already past the log's retention. It runs on the writer.
func (l *Log) isLate(b batch.Batch) bool {
	retention := l.cfg.RetentionMs
	return retention > 0 && b.BaseTimestamp() < l.disk.horizon.Load()-retention && l.isLateNow(b)
}

func (l *Log) isLateNow(b batch.Batch) bool {
	// The header has no smallest timestamp. The first record is the oldest of a backfill that is written in order.
	timestamp := b.BaseTimestamp()
	if b.LogAppendTime() {
		timestamp = b.MaxTimestamp()
	}
	return b.Count() > 0 && timestamp < l.disk.now().UnixMilli()-l.cfg.RetentionMs
}

// stageLate adds a late batch to the late offsets of the pending write.
func (l *Log) stageLate(a *Append) {
	x := l.needArrivals()
	if a.Replica && a.Epoch == x.adoptedEpoch && a.End <= x.adoptedEnd {
		return
	}
	late := &l.writer.late
	if late.To == 0 {
		late.From = a.Base
	}
	late.To = a.End
}

// announceLate precedes a write with late batches. It makes sure that recovery finds them even if the list in memory is
// lost. Only the first write of a series has to wait for the disk.
func (l *Log) announceLate() error {
	if from := l.writer.late.From; from < l.arrivals.unsavedFrom {
		return l.saveArrivals(from)
	}
	return nil
}

// publishLateLocked adds the late offsets of a completed write to the list.
func (l *Log) publishLateLocked() {
	x := l.arrivals
	x.dirty = true
	x.arriving = true
	late := l.writer.late
	late.Time = l.disk.now().UnixMilli()

	// Retention deletes whole segments, so one entry for each segment is exact.
	if n := len(x.list); n > 0 && x.list[n-1].From >= l.active().base {
		x.list[n-1] = x.list[n-1].merged(late)
		return
	}
	x.list = shortened(append(x.list, late), late.Time)
}

// merged returns an entry that keeps the records of both entries.
func (a Arrival) merged(b Arrival) Arrival {
	return Arrival{From: min(a.From, b.From), To: max(a.To, b.To), Time: max(a.Time, b.Time)}
}

// shortened merges neighboring entries until the list has at most maxArrivals. A merge delays the expiry of the earlier
// entry, so it chooses the delay that is smallest relative to the records' age. Recent entries thus stay exact enough
// for a short local.retention.ms.
func shortened(list []Arrival, now int64) []Arrival {
	for len(list) > maxArrivals {
		best := 1
		least := math.Inf(1)
		for i := 1; i+1 < len(list); i++ {
			// Entry i may be the result of merges, so its records can have arrived right after those of entry i-1.
			delay := math.Abs(float64(list[i+1].Time - list[i-1].Time))
			if share := delay / float64(max(now-list[i+1].Time, 1)); share < least {
				best = i
				least = share
			}
		}
		list[best] = list[best].merged(list[best+1])
		list = slices.Delete(list, best+1, best+2)
	}
	return list
}

// ArrivalTime returns when the last late record in [from, to) arrived, in Unix milliseconds, or a negative value if
// there is none. The offsets may be in the remote part of a tiered log.
func (l *Log) ArrivalTime(from, to model.Offset) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	last := int64(noTime)
	if l.arrivals == nil {
		return last
	}
	for _, a := range l.arrivals.list {
		if max(a.From, from) < min(a.To, to) {
			last = max(last, a.Time)
		}
	}
	return last
}

// Arrivals returns a copy of the log's list of late records.
func (l *Log) Arrivals() Arrivals {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := Arrivals{End: l.EndOffset()}
	if l.arrivals != nil {
		all.List = slices.Clone(l.arrivals.list)
	}
	return all
}

// AdoptArrivals durably replaces a follower's list with that of the leader of epoch e, as far as the leader's list is
// complete. It returns ErrFenced if the log has moved on to a newer epoch.
func (l *Log) AdoptArrivals(e model.Epoch, leader Arrivals) error {
	return l.do(func(l *Log) error {
		if e < l.term {
			return ErrFenced
		}
		list := slices.Clone(leader.List)
		for _, own := range l.Arrivals().List {
			if own.To > leader.End {
				own.From = max(own.From, leader.End)
				list = append(list, own)
			}
		}
		if err := l.replaceArrivals(list); err != nil {
			return err
		}
		l.arrivals.adoptedEnd = leader.End
		l.arrivals.adoptedEpoch = e
		return nil
	})
}

// replaceArrivals durably sets the list. It runs on the writer.
func (l *Log) replaceArrivals(list []Arrival) error {
	if err := l.usable(); err != nil {
		return err
	}
	l.setArrivals(shortened(list, l.disk.now().UnixMilli()))
	if !l.arrivals.dirty {
		return nil
	}
	return l.saveArrivals(noLimit)
}

// setArrivals sets the list in memory. It runs on the writer.
func (l *Log) setArrivals(list []Arrival) {
	x := l.needArrivals()
	x.dirty = x.dirty || !slices.Equal(list, x.list)
	l.mu.Lock()
	defer l.mu.Unlock()
	x.list = list
}

// SaveArrivals forgets the late records below start, the first offset of the partition, and saves the list if it has
// changed. Call it periodically: after a crash, the records since the last call count from the restart.
func (l *Log) SaveArrivals(start model.Offset) error {
	l.mu.Lock()
	unused := l.arrivals == nil
	l.mu.Unlock()
	if unused {
		return nil
	}
	return l.doHere(func() error {
		if err := l.usable(); err != nil {
			return err
		}
		list := slices.DeleteFunc(l.Arrivals().List, func(a Arrival) bool { return a.To <= start })
		// A time from a clock that was ahead, and has been corrected, would hold back retention until that time.
		now := l.disk.now().UnixMilli()
		for i := range list {
			list[i].Time = min(list[i].Time, now)
		}
		l.setArrivals(list)

		// While late batches keep arriving, the file stays prepared for more, so that no write has to wait for it.
		unsavedFrom := noLimit
		if l.arrivals.arriving {
			unsavedFrom = l.EndOffset()
		}
		l.arrivals.arriving = false
		return l.flushArrivals(unsavedFrom)
	})
}

// flushArrivals is saveArrivals for a caller that can do without it. It skips an unchanged file, and tolerates a full
// disk, because the previous file still covers all late records.
func (l *Log) flushArrivals(unsavedFrom model.Offset) error {
	if x := l.arrivals; x == nil || !x.dirty && x.unsavedFrom == unsavedFrom {
		return nil
	}
	if err := l.saveArrivals(unsavedFrom); !errors.Is(err, ErrFull) {
		return err
	}
	return nil
}

// MarkRestored makes all records from the offset start on count from the time at which the log is next opened. It is
// the last change of a restore before it closes the log.
func (l *Log) MarkRestored(start model.Offset) error {
	return l.doHere(func() error {
		l.setArrivals(nil)
		err := l.saveArrivals(start)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.arrivals = nil // Close must leave the file as it is
		return err
	})
}
