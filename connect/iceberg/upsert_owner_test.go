package iceberg

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
)

// A sharedRig writes the source tables a and b to db.t.
type sharedRig struct {
	*loggedSink
	a, b  *capturedTable
	kafka rereadingTask
}

func newSharedRig(t *testing.T) *sharedRig {
	s := &sharedRig{loggedSink: newRig(t).openLogged(), a: namedTable(t, "a"), b: namedTable(t, "b")}
	s.restart()
	return s
}

func (s *sharedRig) restart() {
	s.testSink = s.rig.openUpserts()
	s.kafka.SinkTask = s.worker
	s.task = &s.kafka
	for _, topic := range []string{"a", "b"} {
		must(s.tb, s.Resume(s.tb.Context(), connect.Resumption{TopicPartition: connect.TopicPartition{Topic: topic}}))
	}
}

func (s *sharedRig) write(records ...*connect.SinkRecord) {
	s.tb.Helper()
	s.kafka.log = append(s.kafka.log, records...)
	s.loggedSink.write(records...)
}

// wantWarningWith expects none for "".
func (s *testSink) wantWarningWith(text string) {
	s.tb.Helper()
	got := s.progress().Warnings
	if (text == "") != (len(got) == 0) || !strings.Contains(fmt.Sprint(got), text) {
		s.tb.Errorf("got the warnings %q, want %q", got, text)
	}
}

func TestSourcesThatOverwriteEachOtherAreReported(t *testing.T) {
	const cause = "rows of b have overwritten rows of a with the same keys"
	t.Run("in one snapshot", func(t *testing.T) {
		s := newSharedRig(t)
		s.write(s.a.event("r", int32(1), "a"), s.b.event("r", int32(1), "b"))
		s.restart()
		s.wantWarningWith(cause)
		results, err := verifyIn(t.Context(), s.env, s.log.Verification(), s.catalog)
		if err != nil || !strings.Contains(fmt.Sprint(results[0].Limits), cause) {
			t.Errorf("got %+v (%v)", results, err)
		}
	})
	t.Run("after an upgrade", func(t *testing.T) {
		s := newSharedRig(t)
		s.write(s.a.event("r", int32(1), "a"), s.b.event("r", int32(2), "b"))
		u := s.tables["db.t"].mode.(*upserter)
		released := strings.Replace(u.stateText(), `"writers"`, `"ignored"`, 1)
		must(t, u.table.setProperties(t.Context(), map[string]string{u.stateProperty(): released}))
		s.restart()
		s.write(s.b.event("c", int32(1), "b"))
		s.wantWarningWith(cause)
	})
	t.Run("of two connectors", func(t *testing.T) {
		s := newSharedRig(t)
		s.rig.openAs("other", upsertProperty+"=true").write(s.a.event("r", int32(1), "a"))
		s.restart()
		s.write(s.b.event("r", int32(1), "b"))
		s.wantWarningWith(cause)
	})
}

func TestShardsShareATable(t *testing.T) {
	s := newSharedRig(t)
	s.a.clock = 10 // the truncation of a must not supersede the earlier rows of b
	s.write(s.a.event("t"), s.a.event("r", int32(1), "a"), s.a.event("r", int32(2), "a"), s.b.event("r", int32(3), "b"))
	s.restart()
	s.write(s.a.event("r", int32(1), "again"))
	// A row moves, and its insert arrives before its delete.
	s.b.clock = s.a.clock
	s.write(s.b.event("c", int32(2), "moved"), s.a.event("d", int32(2)))
	s.rig.wantLive("db.t", "[1 again]", "[2 moved]", "[3 b]")

	s.restart()
	s.write(s.a.event("c", int32(4), "staged"), s.a.event("t"), s.a.event("c", int32(5), "a"))
	s.rig.wantLive("db.t", "[2 moved]", "[3 b]", "[5 a]")
	s.wantWarningWith("")

	s.restart()
	s.task = trimmedTask{s.worker}
	wantError(t, s.send(s.b.event("t")), "several source tables")
}

func TestRenamedSourceKeepsItsTable(t *testing.T) {
	s := newSharedRig(t)
	s.write(s.a.event("r", int32(1), "old"))
	s.b.lsn = s.a.lsn
	s.b.clock = s.a.clock
	s.write(s.b.event("t"), s.b.event("r", int32(1), "new"))
	s.wantWarningWith("unless that table was renamed")
	s.wantVerified("1 equal")
	s.restart()
	s.write(s.b.event("t"))
	s.rig.wantLive("db.t")
	s.wantWarningWith("")
}
