package activity

import (
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// The rates cover the current period and the five before it, so between 50 and 60 seconds.
	periodLength = 10 * time.Second
	periods      = 6
	// reportedRows limits each list of a broker's Report.
	reportedRows = 200
)

// Tracker holds the activity of one broker. It is safe for concurrent use.
type Tracker struct {
	began      time.Time
	rejections rejections

	mu      sync.Mutex
	meters  map[*Meter]struct{}
	periods [periods]period // a ring
	current int             // the number of the current period since began
	timer   *time.Timer     // calls tick; nil before the first connection
	closed  bool
}

// period is the traffic of ten seconds.
type period struct {
	applications, nodes       counts
	users, clients, addresses table
}

// NewTracker returns a Tracker that logs rejected writes to log. The caller must close it.
func NewTracker(log *slog.Logger) *Tracker {
	return &Tracker{
		began:      time.Now(),
		meters:     make(map[*Meter]struct{}),
		rejections: rejections{log: log, rows: make(map[rejectionKey]*rejectionRow)},
	}
}

// Close logs the rejected writes that are due, and stops the Tracker's timer. It may be called more than once.
func (t *Tracker) Close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer != nil && !t.closed {
		t.timer.Stop()
		t.rejections.tick(time.Now())
	}
	t.closed = true
}

// Meter counts the traffic of one connection. Request and Sent take no lock and do not allocate. All methods are safe
// for concurrent use.
type Meter struct {
	tracker *Tracker
	counts  [len(counts{})]atomic.Int64 // since the Tracker last collected them
	who     atomic.Pointer[identity]
}

type identity struct {
	Client
	isNode bool
}

// Open returns the Meter of a new connection from an address. The caller must close it.
func (t *Tracker) Open(address string) *Meter {
	m := &Meter{tracker: t}
	m.who.Store(&identity{Client: Client{Address: address}})
	t.mu.Lock()
	defer t.mu.Unlock()
	t.meters[m] = struct{}{}
	if t.timer == nil && !t.closed {
		t.timer = time.AfterFunc(t.untilNextPeriod(), t.tick)
	}
	return m
}

// Request counts a request of n bytes.
func (m *Meter) Request(n int) {
	m.counts[requests].Add(1)
	m.counts[bytesIn].Add(int64(n))
}

// Sent counts n bytes of responses.
func (m *Meter) Sent(n int) { m.counts[bytesOut].Add(int64(n)) }

// Identify sets the client for which the connection's traffic counts from now on. isNode means that the client is
// another broker.
func (m *Meter) Identify(c Client, isNode bool) {
	next := &identity{Client{shorten(c.User), shorten(c.ID), shorten(c.Address)}, isNode}
	// The requests of a login count for the user who logs in.
	if m.who.Load().User != "" {
		t := m.tracker
		t.mu.Lock()
		defer t.mu.Unlock()
		t.advanceLocked()
		t.collectLocked(m)
	}
	m.who.Store(next)
}

// Reject records an error of the connection's client. It copies the strings that it keeps. The errors of other brokers
// are ignored: replication runs into errors whenever the metadata changes, and reports lasting errors as conditions.
func (m *Meter) Reject(p Problem, message string) {
	if who := m.who.Load(); !who.isNode {
		m.tracker.rejections.add(who.Client, p, message, time.Now())
	}
}

// Close collects the connection's remaining traffic.
func (m *Meter) Close() {
	t := m.tracker
	t.mu.Lock()
	defer t.mu.Unlock()
	t.advanceLocked()
	t.collectLocked(m)
	delete(t.meters, m)
}

func (t *Tracker) untilNextPeriod() time.Duration {
	return periodLength - time.Since(t.began)%periodLength
}

func (t *Tracker) tick() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return
	}
	t.advanceLocked()
	t.rejections.tick(time.Now())
	t.timer.Reset(t.untilNextPeriod())
}

// advanceLocked ends the current period if its time is over.
func (t *Tracker) advanceLocked() {
	now := int(time.Since(t.began) / periodLength)
	if now == t.current {
		return
	}
	for m := range t.meters {
		t.collectLocked(m)
	}
	for i := range min(now-t.current, periods) {
		t.periods[(now-i)%periods] = period{}
	}
	t.current = now
}

// collectLocked moves a Meter's counts to the current period.
func (t *Tracker) collectLocked(m *Meter) {
	var n counts
	for i := range n {
		n[i] = m.counts[i].Swap(0)
	}
	p := &t.periods[t.current%periods]
	switch who := m.who.Load(); {
	case n == counts{}:
	case who.isNode:
		p.nodes.add(n)
	default:
		p.applications.add(n)
		p.users.add(byUser(who.Client), "", n)
		p.clients.add(byClient(who.Client), who.Address, n)
		p.addresses.add(byAddress(who.Client), who.Address, n)
	}
}

// Report returns the traffic of the last minute and the rejections of the last ten minutes.
func (t *Tracker) Report() Report {
	parts := t.periodReports()
	r := Merge(append(parts, t.rejections.report(time.Now())))
	r.Users = limit(&r, r.Users, OfUsers)
	r.Clients = limit(&r, r.Clients, OfClients)
	r.Addresses = limit(&r, r.Addresses, OfAddresses)
	r.Rejections = limit(&r, r.Rejections, OfRejections)
	return r
}

// periodReports returns each period's contribution to the rates.
func (t *Tracker) periodReports() (reports []Report) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.advanceLocked()
	for m := range t.meters {
		t.collectLocked(m)
	}
	oldest := max(0, t.current-periods+1)
	seconds := max(time.Since(t.began)-time.Duration(oldest)*periodLength, time.Second).Seconds()
	for i := range t.periods {
		p := &t.periods[i]
		r := Report{Applications: p.applications.per(seconds), Nodes: p.nodes.per(seconds)}
		rows := func(from *table, name string) []Row {
			if from.pruned {
				r.Approximate = append(r.Approximate, name)
			}
			return from.list(seconds)
		}
		r.Users = rows(&p.users, OfUsers)
		r.Clients = rows(&p.clients, OfClients)
		r.Addresses = rows(&p.addresses, OfAddresses)
		reports = append(reports, r)
	}
	return reports
}

// limit returns the first reportedRows of a report's list, and marks the list as approximate if it had more.
func limit[T any](r *Report, rows []T, name string) []T {
	if len(rows) > reportedRows && !slices.Contains(r.Approximate, name) {
		r.Approximate = append(r.Approximate, name)
	}
	return rows[:min(len(rows), reportedRows)]
}
