package activity

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"
)

var (
	app     = Client{User: "User:app", ID: "billing", Address: "10.0.0.1"}
	invalid = Problem{API: Produce, Reason: "INVALID_RECORD", Topic: "orders"}
	late    = Problem{API: Produce, Reason: "INVALID_TIMESTAMP", Topic: "t"}
)

// inBubble runs a test with a Tracker on a fake clock. pass advances the clock, and returns the lines logged so far.
func inBubble(t *testing.T, test func(t *testing.T, tracker *Tracker, pass func(time.Duration) string)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		tracker := NewTracker(slog.New(slog.NewTextHandler(&log, nil)))
		defer tracker.Close()
		test(t, tracker, func(d time.Duration) string {
			<-time.After(d)
			synctest.Wait()
			return log.String()
		})
	})
}

func connect(tracker *Tracker, c Client) *Meter {
	m := tracker.Open(c.Address)
	m.Identify(c, false)
	return m
}

func TestRatesCoverTheLastMinute(t *testing.T) {
	inBubble(t, func(t *testing.T, tracker *Tracker, pass func(time.Duration) string) {
		m := tracker.Open(app.Address)
		m.Request(40) // the login
		m.Identify(app, false)
		m.Request(60)
		m.Sent(500)
		second := connect(tracker, Client{User: app.User, ID: app.ID, Address: "10.0.0.2"})
		second.Request(100)
		second.Close()
		follower := tracker.Open("10.0.0.9")
		follower.Identify(Client{User: "User:node", ID: "broker-2-fetcher-0"}, true)
		follower.Sent(7000)
		follower.Reject(invalid, "")
		pass(50 * time.Second)

		r := tracker.Report()
		want := Rates{Requests: 0.06, In: 4, Out: 10}
		if r.Applications != want || r.Nodes != (Rates{Out: 140}) || len(r.Addresses) != 2 ||
			!slices.Equal(r.Users, []Row{{Client: Client{User: app.User}, Rates: want}}) ||
			len(r.Clients) != 1 || r.Clients[0].Rates != want || !r.Clients[0].MoreAddresses ||
			len(r.Rejections)+len(r.Approximate) > 0 {
			t.Errorf("after 50 s: %+v", r)
		}
		if sum := Merge([]Report{r, r}); len(sum.Users) != 1 || sum.Users[0].In != 8 || sum.Nodes.Out != 280 {
			t.Errorf("two brokers: %+v", sum)
		}
		pass(10 * time.Second)
		if r := tracker.Report(); len(r.Users) > 0 || r.Applications != (Rates{}) {
			t.Errorf("after a minute: %+v", r)
		}
	})
}

func TestCountingARequestAllocatesNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, tracker *Tracker, _ func(time.Duration) string) {
		m := connect(tracker, app)
		tracker.mu.Lock() // a request that needed the shared lock would hang
		defer tracker.mu.Unlock()
		count := func() {
			m.Request(100)
			m.Sent(10)
		}
		if n := testing.AllocsPerRun(100, count); n != 0 {
			t.Errorf("%v allocations", n)
		}
	})
}

func liveHeap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// The two heavy clients start late and reconnect for every request, so neither has a large count to begin with.
func TestHeavyClientsShowAmongAMillionIDs(t *testing.T) {
	for _, c := range []struct {
		name          string
		ids           int
		prefix        string
		oneConnection bool
		rejected      bool
	}{
		{name: "a connection each", ids: 1_000_000},
		{name: "one connection", ids: 100_000, oneConnection: true},
		{name: "long IDs, all rejected", ids: 20_000, prefix: strings.Repeat("é", 16_000), rejected: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, tracker *Tracker, pass func(time.Duration) string) {
				before := liveHeap()
				send := func(m *Meter, id string, bytes int) {
					m.Identify(Client{User: app.User, ID: id, Address: app.Address}, false)
					m.Request(bytes)
					if c.rejected {
						m.Reject(invalid, id)
					}
				}
				sendOnce := func(id string, bytes int) {
					m := tracker.Open(app.Address)
					send(m, id, bytes)
					m.Close()
				}
				shared := tracker.Open(app.Address)
				for i := range c.ids {
					if c.oneConnection {
						send(shared, strconv.Itoa(i), 100)
					} else {
						sendOnce(c.prefix+strconv.Itoa(i), 100)
					}
					if i > c.ids/2 && i%40 == 0 {
						sendOnce("chatty", 1)
					}
					if i == c.ids/2 {
						sendOnce("bulky", 10*c.ids)
					}
					if i%(c.ids/5) == 0 { // fills every period
						pass(periodLength)
					}
				}
				if grown := liveHeap() - before; grown > 8<<20 {
					t.Errorf("the heap has grown by %d bytes", grown)
				}
				checkHeavyClients(t, tracker.Report(), c.rejected)
			})
		})
	}
}

func checkHeavyClients(t *testing.T, r Report, rejected bool) {
	t.Helper()
	if r.Clients[0].ID != "bulky" || r.Clients[1].ID != "chatty" {
		t.Errorf("the busiest are %+v", r.Clients[:2])
	}
	want := []string{OfClients}
	if rejected {
		want = append(want, OfRejections)
		if r.Rejections[0].ID != "chatty" {
			t.Errorf("the most rejected is %+v", r.Rejections[0])
		}
	}
	if !slices.Equal(r.Approximate, want) || len(r.Users) != 1 || r.Users[0].Rates != r.Applications {
		t.Errorf("approximate: %q; users: %+v; total: %+v", r.Approximate, r.Users, r.Applications)
	}
	if text, _ := json.Marshal(r); len(text) > 300_000 || !utf8.ValidString(r.Clients[2].ID) {
		t.Errorf("the report has %d bytes, and the ID %q", len(text), r.Clients[2].ID)
	}
}

// The steady client's share is above 1/keptRows, but the table is full of rows that have larger counts at first.
func TestALateClientOvertakesOldRows(t *testing.T) {
	var clients table
	for i := range maxRows {
		clients.add(Client{ID: fmt.Sprint("old-", i)}, "", counts{requests: int64(100 + i%200)})
	}
	for i := range 500_000 {
		clients.add(Client{ID: strconv.Itoa(i)}, "", counts{requests: 1})
		if i%50 == 0 {
			clients.add(app, "", counts{requests: 1})
		}
	}
	if r := clients.rows[app]; r == nil || r.counted[requests] < 9000 || r.counted[requests] > 10_000 {
		t.Errorf("10,000 requests were counted as %+v", r)
	}
}

func TestRejectedWritesAreLoggedOnceAMinute(t *testing.T) {
	inBubble(t, func(t *testing.T, tracker *Tracker, pass func(time.Duration) string) {
		m := connect(tracker, app)
		for range 30 {
			m.Reject(invalid, "no key\n")
			m.Reject(Problem{API: Produce, Reason: Throttled}, "")
			m.Reject(Problem{API: "Fetch", Reason: "OFFSET_OUT_OF_RANGE"}, "")
		}
		const line = `topic=orders reason=INVALID_RECORD error="no key\n" ` +
			`user=User:app client_id=billing address=10.0.0.1`
		if log := pass(59 * time.Second); strings.Count(log, "\n") != 1 || !strings.Contains(log, line+" batches=1\n") {
			t.Errorf("within a minute:\n%s", log)
		}
		if log := pass(5 * time.Minute); strings.Count(log, "\n") != 2 || !strings.Contains(log, line+" batches=29\n") {
			t.Errorf("later:\n%s", log)
		}
		if r := tracker.Report().Rejections; len(r) != 3 || r[0].Count != 30 || r[0].AgoMs != 359_000 {
			t.Errorf("after six minutes: %+v", r)
		}
		pass(5 * time.Minute)
		if r := tracker.Report().Rejections; len(r) > 0 {
			t.Errorf("after eleven minutes: %+v", r)
		}
	})
}

func TestANoisyClientDoesNotHideAnother(t *testing.T) {
	neighbor := Client{User: app.User, ID: "quiet", Address: app.Address}
	for name, c := range map[string]struct {
		newIDs, newTopics bool
		quiet             Client
	}{
		"many topics":         {newTopics: true, quiet: neighbor},
		"many client IDs":     {newIDs: true, quiet: neighbor},
		"many IDs and topics": {true, true, Client{User: app.User, ID: "quiet", Address: "10.0.0.2"}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, tracker *Tracker, pass func(time.Duration) string) {
				noisy := connect(tracker, app)
				for i := range 5000 {
					if i == 1000 {
						connect(tracker, c.quiet).Reject(late, "")
					}
					p := invalid
					if c.newIDs {
						noisy.Identify(Client{User: app.User, ID: strconv.Itoa(i), Address: app.Address}, false)
					}
					if c.newTopics {
						p.Topic = strconv.Itoa(i)
					}
					noisy.Reject(p, "")
					noisy.Reject(p, "")
				}
				log := pass(periodLength)
				if !strings.Contains(log, "client_id=quiet") || !strings.Contains(log, "too many clients") ||
					strings.Count(log, "\n") > 2*linesPerPeriod+1 {
					t.Errorf("the log is\n%s", log)
				}
				if r := tracker.Report().Rejections; r[1].ID != "quiet" {
					t.Errorf("the list starts with %+v", r[:2])
				}
			})
		})
	}
}
