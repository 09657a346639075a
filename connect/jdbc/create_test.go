package jdbc

import (
	"testing"

	"ottla.dev/ottla/connect"
)

func TestCreateTablesWithSkippedAndKeylessTables(t *testing.T) {
	d := sqliteServer().open(t, "keyless")
	source := capturedTopic("t", field("id", connect.TypeInt64))
	tables := []connect.CapturedTable{
		{Topic: "t_skipped", Empty: true, Key: source.key, Row: source.value, Skipped: "it is unlogged"},
		{Topic: "t_keyless", Empty: true, Row: source.value},
		{Topic: "t_keyed", Empty: true, Key: source.key, Row: source.value},
	}
	const created = "SELECT name FROM sqlite_master WHERE name GLOB 't_*' ORDER BY name"
	c, env := d.env(debeziumSink, replica())
	d.wantError(must(c.CreateTables(t.Context(), env, tables))[1], "has no key")
	d.want(created, "t_keyed")

	c, env = d.env(debeziumSink, replica(), props{
		"primary.key.mode": "record_value", "primary.key.fields": "id", "delete.enabled": "false",
	})
	must(0, must(c.CreateTables(t.Context(), env, tables))[1])
	d.want(created, "t_keyed t_keyless")
}
