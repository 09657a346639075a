package sink

import (
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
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

func TestOnlyTheSinksOwnColumnsAreWidened(t *testing.T) {
	own := func(sizedType string) database.Column {
		return database.Column{Name: "n", SizedType: sizedType, NotNull: true, Managed: true}
	}
	for name, c := range map[string]struct {
		dialect database.Dialect
		column  database.Column
		schema  *connect.Schema
		want    string
	}{
		"wider in PostgreSQL": {
			database.Postgres, own("integer"), required(connect.TypeInt64),
			`ALTER TABLE "t" ALTER COLUMN "n" TYPE bigint`,
		},
		"optional in PostgreSQL": {
			database.Postgres, own("integer"), optional(connect.TypeInt32),
			`ALTER TABLE "t" ALTER COLUMN "n" DROP NOT NULL`,
		},
		"wider in MySQL": {
			database.MySQL, own("int"), required(connect.TypeInt64),
			"ALTER TABLE `t` MODIFY `n` bigint NOT NULL" + mysqlMark,
		},
		"optional in MySQL": {
			database.MySQL, own("int"), optional(connect.TypeInt32), "ALTER TABLE `t` MODIFY `n` int" + mysqlMark,
		},
		"narrower": {database.Postgres, own("bigint"), required(connect.TypeInt32), ""},
		"a user's column": {
			database.Postgres, database.Column{Name: "n", SizedType: "integer"}, required(connect.TypeInt64), "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := unconnected(t, false, c.dialect)
			table := &database.Table{ID: database.TableID{Name: "t"}, Columns: []database.Column{c.column}}
			sh := &shape{fields: []field{{name: "n", schema: c.schema}}}
			var got string
			if a, needed := s.nextAlteration(table, sh, database.Insert); needed {
				var err error
				got, err = s.alterationSQL(table.ID, a)
				check(t, err)
			}
			if got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestATopicHasTheTableOfTheJavaConnector(t *testing.T) {
	for _, c := range []struct {
		debezium      bool
		dialect       database.Dialect
		format, topic string
		schema, table string
	}{
		{false, database.Postgres, "${topic}", "sales.Orders", "sales", "Orders"},
		{false, database.Postgres, `shop.sales."a.${topic}"`, "orders", "sales", "a.orders"},
		{false, database.MySQL, "copy_${topic}", "orders", "shop", "copy_orders"},
		{false, database.SQLite, "${topic}", "sales.orders", "", "sales.orders"},
		{true, database.Postgres, "${topic}", "sales.Orders", "", "sales_orders"},
		{true, database.MySQL, "${topic}", "sales.Orders", "shop", "sales_Orders"},
	} {
		got, err := unconnected(t, c.debezium, c.dialect).tableID(c.format, c.topic)
		if err != nil || got != (database.TableID{Schema: c.schema, Name: c.table}) {
			t.Errorf("%+v: got %v, error %v", c, got, err)
		}
	}
}
