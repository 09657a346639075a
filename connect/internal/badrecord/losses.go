package badrecord

import (
	"slices"
	"sync"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
)

// maxOutdatedKeys limits the keys that Losses remembers for a task.
const maxOutdatedKeys = 100_000

// Losses gives the worker the lasting warnings of a sink that has skipped a change. It is safe for concurrent use.
type Losses struct {
	reporter connect.LossReporter // nil if the task is none

	mu       sync.Mutex
	outdated map[connect.TopicPartition]map[string]*outdatedKeys // by kind
	keys     int                                                 // in all of outdated
}

// outdatedKeys are the keys of a partition whose latest change was skipped for one reason.
type outdatedKeys struct {
	offsets    map[string]int64 // of the skipped record
	last       int64            // the highest offset of any skipped record
	incomplete bool             // there are others, so the warning cannot end by itself
}

// NewLosses returns the Losses of a task.
func NewLosses(task connect.SinkTask) *Losses {
	reporter, _ := task.(connect.LossReporter)
	return &Losses{reporter: reporter, outdated: map[connect.TopicPartition]map[string]*outdatedKeys{}}
}

// Report warns of a skipped record that no later one makes up for.
func (l *Losses) Report(r *connect.SinkRecord, kind, message string) {
	l.ReportIn(r.Origin.TopicPartition, kind, message)
}

// ReportIn is Report for a loss that is not that of one record.
func (l *Losses) ReportIn(tp connect.TopicPartition, kind, message string) {
	if l.reporter != nil {
		l.reporter.ReportLoss(tp, kind, message)
	}
}

// Outdate warns of a skipped update. The warning ends when Refresh has had a later record of each such key.
func (l *Losses) Outdate(r *connect.SinkRecord, kind, message string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	tp := r.Origin.TopicPartition
	if l.outdated[tp] == nil {
		l.outdated[tp] = map[string]*outdatedKeys{}
	}
	keys := l.outdated[tp][kind]
	if keys == nil {
		keys = &outdatedKeys{offsets: map[string]int64{}}
		l.outdated[tp][kind] = keys
	}
	keys.last = max(keys.last, r.Origin.Offset)
	l.Report(r, kind, message)

	key := convert.ToString(r.Key)
	_, known := keys.offsets[key]
	if r.Key == nil || (!known && l.keys >= maxOutdatedKeys) {
		keys.incomplete = true
		return
	}
	if !known {
		l.keys++
	}
	keys.offsets[key] = r.Origin.Offset
}

// Refresh notes that a record has replaced or deleted the whole row of its key. With kinds, it makes up only for those.
func (l *Losses) Refresh(r *connect.SinkRecord, kinds ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	tp := r.Origin.TopicPartition
	for kind, keys := range l.outdated[tp] {
		if len(kinds) > 0 && !slices.Contains(kinds, kind) {
			continue
		}
		key := convert.ToString(r.Key)
		if skipped, known := keys.offsets[key]; !known || skipped >= r.Origin.Offset {
			continue
		}
		delete(keys.offsets, key)
		l.keys--
		if len(keys.offsets) == 0 && !keys.incomplete {
			delete(l.outdated[tp], kind)
			l.Retract(tp, kind)
		}
	}
}

// Truncate notes that a record has deleted the rows of all earlier records of its partition. It ends the warnings of
// Outdate, unless a later record has been skipped already.
func (l *Losses) Truncate(r *connect.SinkRecord) {
	l.mu.Lock()
	defer l.mu.Unlock()
	tp := r.Origin.TopicPartition
	for kind, keys := range l.outdated[tp] {
		if keys.last < r.Origin.Offset {
			l.keys -= len(keys.offsets)
			delete(l.outdated[tp], kind)
			l.Retract(tp, kind)
		}
	}
}

// Retract ends the warning of a kind, unless an earlier task has stored it.
func (l *Losses) Retract(tp connect.TopicPartition, kind string) {
	if l.reporter != nil {
		l.reporter.RetractLoss(tp, kind)
	}
}
