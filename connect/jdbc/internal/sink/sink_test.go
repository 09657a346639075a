package sink

import (
	"slices"
	"testing"

	"ottla.dev/ottla/connect"
)

const (
	createPeople = "CREATE TABLE people (id INTEGER PRIMARY KEY, name TEXT CHECK (name <> 'invalid'))"
	insertPerson = "INSERT INTO people VALUES (1, 'old')"
	selectPeople = "SELECT * FROM people ORDER BY id"
)

// The table starts with the row (1, 'old'), and each case is one Put.
func TestRecordsChangeTheRowsOfTheirKeys(t *testing.T) {
	p := newPeople()
	upsert := props{"insert.mode": "upsert", "pk.mode": "record_key", "delete.enabled": "true"}
	for name, c := range map[string]struct {
		props     props
		records   []connect.Record
		rows, err string
	}{
		"insert":                    {nil, []connect.Record{p.row(2, "b"), p.row(3, nil)}, "1|old 2|b 3|<nil>", ""},
		"insert of an existing key": {nil, []connect.Record{p.row(2, "b"), p.row(1, "a")}, "1|old", "UNIQUE"},
		"upsert": {
			upsert, []connect.Record{p.row(1, "a"), p.row(2, "b"), p.row(2, "c")}, "1|a 2|c", "",
		},
		"update": {
			with(upsert, props{"insert.mode": "update"}), []connect.Record{p.row(1, "a"), p.row(2, "b")}, "1|a", "",
		},
		"delete": {upsert, []connect.Record{p.tombstone(1), p.tombstone(9)}, "", ""},
		"order within a key": {
			upsert, []connect.Record{p.row(2, "b"), p.tombstone(1), p.row(1, "a"), p.tombstone(2)}, "1|a", "",
		},
		"several statements": {
			with(upsert, props{"batch.size": "2"}),
			[]connect.Record{p.row(1, "a"), p.row(2, "b"), p.row(3, "c")},
			"1|a 2|b 3|c", "",
		},
		"tombstone without deletes": {nil, []connect.Record{p.tombstone(1)}, "1|old", "delete.enabled=true"},
		"value without a schema":    {nil, []connect.Record{{Topic: "people", Value: 7}}, "1|old", "not a struct"},
		"listed fields": {
			props{"fields.whitelist": "id"}, []connect.Record{p.row(2, "b")}, "1|old 2|<nil>", "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, Confluent(), c.props, createPeople, insertPerson)
			wantError(t, r.put(c.records...), c.err)
			r.want(selectPeople, c.rows)
		})
	}
}

// The table starts with the row (1, 'old'), and each case is one Put.
func TestChangeEventsAreAppliedToTheTable(t *testing.T) {
	p := newPeople()
	base := props{"insert.mode": "upsert", "primary.key.mode": "record_key", "delete.enabled": "true"}
	truncation := []connect.Record{p.event("c", 2, "b"), p.event("t", 0), p.event("c", 3, "c")}
	for name, c := range map[string]struct {
		props     props
		records   []connect.Record
		rows, err string
	}{
		"snapshot":          {nil, []connect.Record{p.event("r", 1, "a"), p.event("r", 2, "b")}, "1|a 2|b", ""},
		"create and update": {nil, []connect.Record{p.event("c", 2, "b"), p.event("u", 2, "c")}, "1|old 2|c", ""},
		"delete":            {nil, []connect.Record{p.event("d", 1, "old")}, "", ""},
		"deletes turned off": {
			props{"delete.enabled": "false"}, []connect.Record{p.event("d", 1, "old"), p.tombstone(1)}, "1|old", "",
		},
		"unavailable value": {
			nil, []connect.Record{p.event("u", 1, "__debezium_unavailable_value")}, "1|old", "",
		},
		"truncate":                {props{"truncate.enabled": "true"}, truncation, "3|c", ""},
		"truncate turned off":     {props{"truncate.enabled": "false"}, truncation, "1|old 2|b 3|c", ""},
		"truncate not configured": {nil, truncation, "1|old", "truncate.enabled=true"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, Debezium(), with(base, c.props), createPeople, insertPerson)
			wantError(t, r.put(c.records...), c.err)
			r.want(selectPeople, c.rows)
		})
	}
}

// The database rejects the record at offset 1, and the sink cannot convert the record at offset 3.
func TestAPutWritesAllGoodRecordsOrNone(t *testing.T) {
	p := newPeople()
	records := []connect.Record{p.row(1, "a"), p.row(2, "invalid"), p.row(3, "c"), p.tombstone(4), p.row(5, "e")}
	for name, c := range map[string]struct {
		tolerate  bool
		records   []connect.Record
		rejected  []int64
		rows, err string
	}{
		"tolerated":     {true, records, []int64{1, 3}, "1|a 3|c 5|e", ""},
		"not tolerated": {false, records[:3], []int64{1}, "", "CHECK"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, Confluent(), nil, createPeople)
			r.task.Tolerate = c.tolerate
			wantError(t, r.put(c.records...), c.err)
			r.want(selectPeople, c.rows)
			var rejected []int64
			for _, record := range r.task.Rejected {
				rejected = append(rejected, record.Origin.Offset)
			}
			slices.Sort(rejected)
			if !slices.Equal(rejected, c.rejected) {
				t.Errorf("the sink rejected the offsets %v, want %v", rejected, c.rejected)
			}

			// The connection has no transaction left over.
			check(t, r.put(p.row(9, "next")))
			r.want("SELECT name FROM people WHERE id = 9", "next")
		})
	}
}
