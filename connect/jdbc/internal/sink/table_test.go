package sink

import (
	"testing"

	"ottla.dev/ottla/connect"
)

// selectColumns lists the name, the type, NOT NULL and the position in the primary key of each column.
const selectColumns = `SELECT name, type, "notnull", pk FROM pragma_table_info('people')`

func TestANewTableHasThePrimaryKeyOfTheKeyMode(t *testing.T) {
	for name, c := range map[string]struct {
		props         props
		columns, rows string
	}{
		"none":       {nil, "id|INTEGER|1|0 name|TEXT|0|0", "7|a"},
		"record_key": {props{"pk.mode": "record_key"}, "id|INTEGER|1|1 name|TEXT|0|0", "7|a"},
		"record_value": {
			props{"pk.mode": "record_value", "pk.fields": "name,id"}, "name|TEXT|1|1 id|INTEGER|1|2", "a|7",
		},
		"kafka": {
			props{"pk.mode": "kafka", "pk.fields": "t,p,o"},
			"t|TEXT|1|1 p|INTEGER|1|2 o|INTEGER|1|3 id|INTEGER|1|0 name|TEXT|0|0", "people|0|5|7|a",
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, Confluent(), with(props{"auto.create": "true"}, c.props))
			r.next = 5
			check(t, r.put(newPeople().row(7, "a")))
			r.want(selectColumns, c.columns)
			r.want(selectPeople, c.rows)
		})
	}
}

func TestATableIsCreatedOnlyIfTheConfigAllowsIt(t *testing.T) {
	r := newRig(t, Confluent(), nil)
	r.task.Tolerate = true // a missing table is not the fault of a record
	wantError(t, r.put(newPeople().row(1, "a")), "auto.create=true")
	r.want(selectColumns, "")
}

// The records have the old schema, the schema with the new field, and the old schema again.
func TestANewFieldBecomesAColumn(t *testing.T) {
	withDefault := &connect.Schema{Type: connect.TypeInt64, Default: int64(18)}
	for name, c := range map[string]struct {
		evolve    string
		schema    *connect.Schema
		rows, err string
	}{
		"optional":       {"true", optional(connect.TypeInt64), "1|a|<nil> 2|b|30 3|c|<nil>", ""},
		"required":       {"true", required(connect.TypeInt64), "1|a|<nil> 2|b|30 3|c|<nil>", ""},
		"with a default": {"true", withDefault, "1|a|18 2|b|30 3|c|18", ""},
		"no evolution":   {"false", optional(connect.TypeInt64), "1|a", "auto.evolve=true"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, Confluent(), props{"pk.mode": "record_key", "auto.create": "true", "auto.evolve": c.evolve})
			before := newPeople()
			after := newPeople(connect.Field{Name: "age", Schema: c.schema})
			check(t, r.put(before.row(1, "a")))
			wantError(t, r.put(after.row(2, "b", int64(30)), before.row(3, "c")), c.err)
			r.want(selectPeople, c.rows)
		})
	}
}
