package mysql

import (
	"encoding/json"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

func TestOldValuesOfAddedColumns(t *testing.T) {
	for clauses, want := range map[string]any{
		"ADD c INT DEFAULT 7; ALTER c SET DEFAULT 8":                  int32(7),
		"ADD c CHAR(9) NOT NULL DEFAULT 'open'; ALTER c DROP DEFAULT": "open",
		"ADD b INT DEFAULT 7; CHANGE b c INT NOT NULL":                int32(7),
		"ADD c DATE DEFAULT '1970-01-03'":                             int32(2),
		"ADD c INT; ALTER c SET DEFAULT 8":                            cdc.OldNull{},
		"ADD c INT DEFAULT NULL":                                      cdc.OldNull{},
		"ADD c INT; MODIFY c INT NOT NULL":                            nil,
		"ADD c INT DEFAULT (rand())":                                  nil,
		"ADD c INT AS (id + 1)":                                       nil,
		"ADD c INT DEFAULT b'11'":                                     nil,
		"ADD c DATETIME DEFAULT NOW()":                                nil,
		"ADD c CHAR(9) DEFAULT 'it''s'":                               nil,
	} {
		catalog := ddl.NewCatalog(0, "utf8mb4")
		catalog.Apply(ddl.Statement{SQL: "CREATE TABLE t (id INT)"})
		id := cdc.TableID{Name: "t"}
		for clause := range strings.SplitSeq(clauses, ";") {
			if _, failure := catalog.Apply(ddl.Statement{SQL: "ALTER TABLE t " + clause}); failure != nil {
				t.Fatal(failure)
			}
			// The task restarts from its schema history.
			var stored storedTable
			must(0, json.Unmarshal(must(json.Marshal(newStoredTable(catalog.Table(id)))), &stored))
			catalog.Put(stored.table(id))
		}
		if got := testSettings(t, nil).types.newField(&catalog.Table(id).Columns[1]).oldValue(); got != want {
			t.Errorf("%s: got %#v, want %#v", clauses, got, want)
		}
	}
}
