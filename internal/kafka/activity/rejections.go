package activity

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// keptFor is how long a rejection is reported after its last occurrence.
	keptFor = 10 * time.Minute
	// keptRejections is the number of rows that remain when maxRows is reached.
	keptRejections = maxRows / 4
	// In each period, the first linesPerPeriod new problems are logged at once. At its end, as many lines again are
	// shared among the problems that have had to wait.
	linesPerPeriod = 10
	// logAgainAfter is the minimum time between two lines about the same client and problem.
	logAgainAfter = time.Minute
)

// rejections holds a broker's recent rejections, and logs rejected writes at a limited rate.
type rejections struct {
	log *slog.Logger

	mu       sync.Mutex
	rows     map[rejectionKey]*rejectionRow
	prunedAt time.Time // when rows was last full
	lines    int       // logged at once in this period
	unlogged int64     // rejected writes whose rows were removed before their line was due
}

type rejectionKey struct {
	Client
	Problem
}

type rejectionRow struct {
	rejectionKey
	message  string
	count    int64
	last     time.Time
	logged   time.Time // zero before the first line
	unlogged int64     // rejected writes since the last line
}

func (r *rejectionRow) key() rejectionKey { return r.rejectionKey }

func (s *rejections) add(c Client, p Problem, message string, now time.Time) {
	if len(p.Topic) > maxText {
		p.Topic = shorten(p.Topic)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.rows[rejectionKey{c, p}]
	if r == nil {
		if len(s.rows) >= maxRows {
			s.pruneLocked(now)
		}
		p.Topic = shorten(p.Topic) // the name may point into a request's buffer
		r = &rejectionRow{rejectionKey: rejectionKey{c, p}}
		s.rows[r.rejectionKey] = r
	}
	r.count++
	r.last = now
	if r.message != message {
		r.message = shorten(message)
	}
	// A request that has no topic was not understood, and the listener logs why it has closed the connection.
	if p.API != Produce || p.Topic == "" || p.Reason == Throttled {
		return
	}
	r.unlogged++
	if r.logged.IsZero() && s.lines < linesPerPeriod {
		s.lines++
		s.logLocked(r, now)
	}
}

// pruneLocked makes room in a full table. Half of the rows that stay are the most frequent, and the rest are the most
// recent, so that old problems do not keep out a new one.
func (s *rejections) pruneLocked(now time.Time) {
	s.prunedAt = now
	rows := slices.Collect(maps.Values(s.rows))
	slices.SortFunc(rows, func(a, b *rejectionRow) int { return cmp.Compare(b.count, a.count) })
	rows = takeTurns(rows, (*rejectionRow).key)[keptRejections/2:]
	slices.SortFunc(rows, func(a, b *rejectionRow) int { return b.last.Compare(a.last) })
	for _, r := range takeTurns(rows, (*rejectionRow).key)[keptRejections/2:] {
		s.removeLocked(r)
	}
}

func (s *rejections) removeLocked(r *rejectionRow) {
	s.unlogged += r.unlogged
	delete(s.rows, r.rejectionKey)
}

// tick ends a period: it forgets old rejections, and logs the writes that have waited longest for a line.
func (s *rejections) tick(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var due []*rejectionRow
	for _, r := range s.rows {
		if now.Sub(r.last) > keptFor {
			s.removeLocked(r)
		} else if r.unlogged > 0 && now.Sub(r.logged) >= logAgainAfter {
			due = append(due, r)
		}
	}
	slices.SortFunc(due, func(a, b *rejectionRow) int {
		return cmp.Or(a.logged.Compare(b.logged), cmp.Compare(b.unlogged, a.unlogged))
	})
	for _, r := range takeTurns(due, (*rejectionRow).key)[:min(len(due), linesPerPeriod)] {
		s.logLocked(r, now)
	}
	if s.unlogged > 0 {
		s.log.Warn("rejected writes of too many clients or topics to log each", "batches", s.unlogged)
	}
	s.unlogged = 0
	s.lines = 0
}

func (s *rejections) logLocked(r *rejectionRow, now time.Time) {
	message := "rejected a write"
	if r.Dropped {
		message = "dropped a write with acks=0, whose producer gets no error"
	}
	s.log.Warn(message, "topic", r.Topic, "reason", r.Reason, "error", r.message,
		"user", r.User, "client_id", r.ID, "address", r.Address, "batches", r.unlogged)
	r.logged = now
	r.unlogged = 0
}

// report returns a Report that has only the rejections, unsorted.
func (s *rejections) report(now time.Time) (out Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.rows {
		out.Rejections = append(out.Rejections, Rejection{
			Client: r.Client, Problem: r.Problem, Message: r.message,
			Count: r.count, AgoMs: max(0, now.Sub(r.last).Milliseconds()),
		})
	}
	if now.Sub(s.prunedAt) <= keptFor {
		out.Approximate = []string{OfRejections}
	}
	return out
}

// takeTurns reorders rows, which are sorted by importance, so that no client fills the front of the list.
//
// Say one application writes to a thousand unknown topics, or uses a new client ID for each write. Its first row keeps
// its place, but its second row comes after the first row of every other application. A client cannot choose its user
// and address freely, so these take turns first. Among their rows, client IDs and problems take turns.
func takeTurns[T any](rows []T, key func(T) rejectionKey) []T {
	ofClient := make(map[Client]int)
	ofProblem := make(map[rejectionKey]int)
	rows = byTurn(rows, func(row T) int {
		k := key(row)
		client := k.Client
		k.ID = ""
		ofClient[client]++
		ofProblem[k]++
		return max(ofClient[client], ofProblem[k])
	})
	ofSource := make(map[Client]int)
	return byTurn(rows, func(row T) int {
		source := key(row).Client
		source.ID = ""
		ofSource[source]++
		return ofSource[source]
	})
}

// byTurn calls turn for each row in order, and sorts the rows stably by the results, which are from 1 to len(rows).
func byTurn[T any](rows []T, turn func(T) int) []T {
	turns := make([][]T, len(rows)+1)
	for _, row := range rows {
		n := turn(row)
		turns[n] = append(turns[n], row)
	}
	return slices.Concat(turns...)
}
