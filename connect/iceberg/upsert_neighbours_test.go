package iceberg

import (
	"fmt"
	"slices"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
)

// The tests in this file have more than one writer, source or branch around an upsert table.

func TestUpsertsToANewBranchReplaceTheRowsOfMain(t *testing.T) {
	r := newRig(t)
	f := newFeed(t)
	r.openUpserts().write(f.json(`1 => {"v":"a"}`, `2 => {"v":"b"}`, `3 => {"v":"c"}`)...)
	r.openUpserts(defaultPrefix + branchSetting + "=audit").write(f.json(`1 => {"v":"d"}`, `2 => null`)...)

	audit := r.load("db.t").Metadata.Refs["audit"]
	r.update(iceberg.SetRef(mainBranch, audit))
	r.wantLive("db.t", "[1 d]", "[3 c]")
}

func TestZombieCannotAddARowThatItsSuccessorHasDeleted(t *testing.T) {
	r := newRig(t)
	records := newFeed(t).json(`1 => {"v":"a"}`, `2 => {"v":"b"}`, `2 => null`)
	zombie := r.openUpserts()
	zombie.write(records[0])
	must(t, zombie.send(records[1]))
	r.openUpserts().write(records[1:]...)
	zombie.write()
	r.wantLive("db.t", "[1 a]")
}

func TestDefaultOfAnAddedColumnKeepsTheValuesOfOtherWriters(t *testing.T) {
	r := newRig(t)
	east := newCapturedTable(t, requiredField("id", connect.TypeInt32))
	west := newCapturedTable(t, requiredField("id", connect.TypeInt32))
	eastSink := r.openAs("east", upsertProperty+"=true")
	westSink := r.openAs("west", upsertProperty+"=true")
	eastSink.write(east.event("c", int32(1)))
	westSink.write(west.event("c", int32(2)))

	state := optionalField("state", connect.TypeString, "open")
	east.add(state)
	eastSink.write(east.event("c", int32(3), "paid"))
	west.add(state)
	westSink.write(west.event("c", int32(4), "sent"))
	r.wantLive("db.t", "[1 open]", "[2 open]", "[3 paid]", "[4 sent]")
}

func TestTruncationKeepsTheRowsOfOtherSources(t *testing.T) {
	// Shards have the same names for their databases and tables.
	shardEvent := func(f *feed, shard, op string, id int) []*connect.SinkRecord {
		const line = `{"id":%d} => {"op":%q,"after":{"id":%[1]d},"source":{"name":%[3]q,"db":"shop","table":"orders"}}`
		return f.json(fmt.Sprintf(line, id, op, shard))
	}
	t.Run("one connector", func(t *testing.T) {
		f := newFeed(t)
		s := newRig(t).openUpserts()
		s.write(shardEvent(f, "east", "c", 1)...)
		wantError(t, s.send(shardEvent(f, "west", "t", 0)...), "several source tables")
	})
	t.Run("two connectors", func(t *testing.T) {
		r := newRig(t)
		f := newFeed(t)
		s := r.openUpserts()
		s.write(shardEvent(f, "west", "c", 1)...)
		r.openAs("east", upsertProperty+"=true").write(shardEvent(f, "east", "c", 2)...)
		wantError(t, s.send(shardEvent(f, "west", "t", 0)...), "several source tables")
	})
}

// Events with equal times, as those with only ts_ms often have, arrive in the order of their partitions.
func TestInterleavedKeyChangesKeepTheirRows(t *testing.T) {
	r := newRig(t)
	table := newCapturedTable(t, requiredField("id", connect.TypeInt32), optionalField("v", connect.TypeString, nil))
	s := r.openUpserts()
	s.write(table.event("c", int32(1), "a"), table.event("c", int32(2), "b"))
	first := table.move(int32(1), int32(11), unavailable)
	second := table.move(int32(2), int32(12), unavailable)

	s.write(table.next(first[2]), table.next(second[0]), table.next(second[1]))
	s.write(table.next(first[0]), table.next(first[1]), table.next(second[2]))
	r.wantLive("db.t", "[11 a]", "[12 b]")
}

func TestKeyChangeAfterARepeatedOneKeepsItsRow(t *testing.T) {
	r := newRig(t)
	table := newCapturedTable(t, requiredField("id", connect.TypeInt32), optionalField("v", connect.TypeString, nil))
	records := []connect.Record{table.record("c", int32(1), "a")}
	repeated := table.move(int32(1), int32(2), unavailable)
	records = slices.Concat(records, repeated, repeated)
	records = append(records, table.record("c", int32(1), "b"))
	records = append(records, table.move(int32(1), int32(3), unavailable)...)
	s := r.openUpserts()
	for _, record := range records {
		must(t, s.send(table.next(record)))
	}
	s.write()
	r.wantLive("db.t", "[2 a]", "[3 b]")
}

// PostgreSQL's delete and create of a key change have the same position.
func TestKeyChangeWithoutItsLargeValueIsRejected(t *testing.T) {
	table := newCapturedTable(t, requiredField("id", connect.TypeInt32), optionalField("v", connect.TypeString, nil))
	s := newRig(t).openUpserts()
	s.write(table.event("c", int32(1), "a"))
	move := table.move(int32(2), int32(3), unavailable)
	move[2].Value.(*connect.Struct).Set("source", member(move[0].Value, "source"))
	wantError(t, s.send(table.next(move[0]), table.next(move[1]), table.next(move[2])), "no earlier row")
}

func TestTombstoneDoesNotDeleteRowsOfOtherSourceTables(t *testing.T) {
	r := newRig(t)
	open := func() *testSink {
		s := r.openUpserts(tablesProperty+"=", dynamicProperty+"=true", routeFieldProperty+"=source.table")
		s.catalog = listingCatalog{s.catalog}
		return s
	}
	table := newCapturedTable(t, requiredField("id", connect.TypeInt32))
	s := open()
	for _, table.name = range []string{"db.eu", "db.us"} {
		s.write(table.event("c", int32(1)), table.event("c", int32(2)))
	}
	deleted := table.record("d", int32(1))
	s.write(table.next(deleted))

	// The task restarts between a delete and its tombstone.
	tombstone := table.next(tombstoneOf(deleted))
	tombstone.Assignment.Start = tombstone.Origin.Offset
	open().write(tombstone)
	r.wantLive("db.eu", "[1]", "[2]")
	r.wantLive("db.us", "[2]")

	// Compaction has removed the delete.
	start := table.event("d", int32(2)).Origin.Offset
	tombstone = table.next(tombstoneOf(table.record("d", int32(2))))
	tombstone.Assignment.Start = start
	wantError(t, open().send(tombstone), "which table")
}

func TestRestartDoesNotSkipATombstoneWhoseDeleteWasCompacted(t *testing.T) {
	r := newRig(t)
	table := newCapturedTable(t, requiredField("id", connect.TypeInt32), requiredField("code", connect.TypeString))
	idColumns := defaultPrefix + idColumnsSetting + "=code"
	r.openUpserts(idColumns).write(table.event("c", int32(1), "a"))

	deleted := table.event("d", int32(1), "a")
	tombstone := table.next(tombstoneOf(deleted.Record))
	tombstone.Assignment.Start = deleted.Origin.Offset
	wantError(t, r.openUpserts(idColumns).send(tombstone), "cannot delete a row")
}

func TestKeyThatDiffersFromItsColumnsIsRejected(t *testing.T) {
	s := newRig(t).openUpserts()
	f := newFeed(t)
	s.write(f.json(`{"id":1} => {"id":1,"v":"a"}`)...)
	wantError(t, s.send(f.json(`{"id":1} => {"id":77,"v":"b"}`)...), "differ")
}

// A delete file that also covers other data files keeps the positions of one that is removed.
func TestRowGaugeAfterAFileIsEmptied(t *testing.T) {
	r := newRig(t)
	s := r.openUpserts()
	f := newFeed(t)
	for _, lines := range [][]string{
		{`1 => {"v":1}`, `2 => {"v":1}`},
		{`3 => {"v":1}`, `4 => {"v":1}`},
		{`1 => null`, `3 => null`},
		{`2 => null`, `5 => {"v":1}`},
	} {
		s.write(f.json(lines...)...)
	}
	r.wantLive("db.t", "[4 1]", "[5 1]")
	if rows := s.progress().Gauges["table_rows"]; rows != 2 {
		t.Errorf("got %v rows, want 2", rows)
	}
}

func TestViewWithoutGroupsHasOneRow(t *testing.T) {
	r := newRig(t)
	s := r.openUpserts()
	records := newFeed(t).json(`{} => {"n":1}`, `{} => {"n":2}`, `{} => null`)
	for _, record := range records {
		record.Headers = []connect.Header{{Name: "ottla.view"}}
	}
	s.write(records[0])
	s.write(records[1])
	r.wantLive("db.t", "[{} 2]")
	s.write(records[2])
	r.wantLive("db.t")
}
