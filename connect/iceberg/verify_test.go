package iceberg

import (
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/verify/verifytest"
)

// A loggedSink is a sink with its topic.
type loggedSink struct {
	*testSink
	rig *rig
	log verifytest.Log
}

func (r *rig) openLogged(changes ...string) *loggedSink {
	return &loggedSink{testSink: r.openUpserts(changes...), rig: r}
}

func (s *loggedSink) produce(records ...*connect.SinkRecord) {
	for _, r := range records {
		s.log.Append(r.Record)
	}
}

func (s *loggedSink) write(records ...*connect.SinkRecord) {
	s.tb.Helper()
	s.produce(records...)
	s.testSink.write(records...)
}

func (s *loggedSink) wantVerified(want string) {
	s.tb.Helper()
	env := s.env
	env.Host = &connecttest.Host{}
	results, err := verifyIn(s.tb.Context(), env, s.log.Verification(), listingCatalog{s.rig.catalog})
	if got := verifytest.Describe(results); got != want || err != nil {
		s.tb.Errorf(" got %s (%v)\nwant %s", got, err, want)
	}
}

func TestVerifyFollowsChangeEvents(t *testing.T) {
	r := newRig(t)
	s := r.openLogged()
	s.wantVerified("0 equal, limit: the sink has not committed to it yet")

	id := requiredField("id", connect.TypeInt32)
	large := optionalField("large", connect.TypeString, nil)
	c := newCapturedTable(t, id, large, optionalField("old", connect.TypeInt32, nil))
	s.write(c.event("r", int32(9), "gone", int32(0)), c.event("t"))
	s.write(c.event("c", int32(1), "a", int32(1)), c.event("c", int32(2), "b", int32(2)), c.event("c", int32(3), "c"))
	s.write(c.event("u", int32(1), unavailable, int32(7)), c.event("d", int32(3)))
	c.alter(requiredField("id", connect.TypeInt64), large)
	s.write(c.event("c", int64(4), "d"))
	c.add(optionalField("added", connect.TypeFloat64, 1.5))
	s.write(c.event("c", int64(5), "e", nil))
	s.wantVerified("4 equal")

	// The records after the table's offsets are no differences, not even with another column.
	c.add(optionalField("later", connect.TypeInt32, int32(1)))
	s.produce(c.event("u", int64(1), "new", 2.0, int32(2)), c.event("d", int64(2)))
	s.wantVerified("4 equal, 2 pending")

	for _, row := range r.liveRows("db.t") {
		if row.values[0] == int64(4) {
			r.deleteElsewhere(row)
		}
	}
	s.wantVerified("3 equal, missing id=4, 2 pending")
}

func TestVerifyFindsRowsThatTheSinkGotWrong(t *testing.T) {
	r := newRig(t)
	s := r.openLogged()
	rows := []string{`{"id":1} => {"id":1,"n":1,"o":{"l":[1,null]}}`, `{"id":2} => {"id":2,"n":2.5,"o":{"l":[2]}}`}
	s.produce(newFeed(t).json(rows[0], rows[1], `{"id":3} => {"id":3,"n":3}`, `{"id":4} => null`)...)
	s.testSink.write(newFeed(t).json(rows[0], `{"id":2} => {"id":2,"n":2.5,"o":{"l":[2,2]}}`,
		`{"id":3} => {"id":3}`, `{"id":4} => {"id":4}`)...)
	s.wantVerified("1 equal, different id=2 [o], different id=3 [n], extra id=4")

	s.log.Start = 1
	s.wantVerified(
		"0 equal, different id=2 [o], different id=3 [n], extra id=4, limit: the first records of topic in " +
			"have been deleted, so only the keys that it still has were compared; 1 row of the table had no record")
}

func TestVerifyFollowsRowsBetweenTables(t *testing.T) {
	r := newRig(t)
	s := r.openLogged(tablesProperty+"=", dynamicProperty+"=true", routeFieldProperty+"=to",
		routeChangeProperty+"=move")
	s.catalog = listingCatalog{r.catalog}
	f := newFeed(t)
	s.write(f.json(`{"id":1} => {"id":1,"to":"db.a"}`, `{"id":2} => {"id":2,"to":"db.a"}`)...)
	s.write(f.json(`{"id":1} => {"id":1,"to":"db.b"}`)...)
	s.wantVerified("1 equal; 1 equal")
}

func TestVerifyNeverCallsAnAppendedOrSharedTableEqual(t *testing.T) {
	r := newRig(t)
	_, err := verifyIn(t.Context(), r.open().env, nil, r.catalog)
	wantError(t, err, "appends a row for each record")

	s := r.openLogged()
	s.write(newFeed(t).json(`{"id":1} => {"id":1}`)...)
	r.openAs("other", upsertProperty+"=true").write(newFeed(t).json(`{"id":2} => {"id":2}`)...)
	s.wantVerified("1 equal, limit: connector other also writes to it; 1 row of the table had no record")
}

// verify checks that a verification finds the rows that another engine has deleted, and no other difference.
func (m *upsertModel) verify() {
	var log verifytest.Log
	for _, r := range m.log {
		log.Append(r.Record)
	}
	env := m.sink.env
	env.Host = &connecttest.Host{}
	results, err := verifyIn(m.tb.Context(), env, log.Verification(), m.catalog)
	must(m.tb, err)
	// A row that has changed its key may have a large value that the comparison no longer knows.
	got := results[0]
	complete := got.Equal == int64(len(m.rows)) || (len(got.Limits) > 0 && m.partitions > 1)
	if !complete || got.Different+got.Extra > 0 || got.Missing+got.Changing != int64(len(m.removed)) {
		m.tb.Fatalf("got %s, want %d equal and the missing keys %v",
			verifytest.Describe(results), len(m.rows), m.removed)
	}
}
