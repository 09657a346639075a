package incremental_test

import (
	"maps"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/metadata/stale"
	"ottla.dev/ottla/internal/test/suite"
)

// startAndRename starts a connector that follows renames, and renames the table a to b.
func (r *rig) startAndRename(properties ...string) {
	r.insert("a", "x", 1, 2)
	r.start(append(properties, cdc.RenamedTablesProperty, "follow")...)
	r.expect(topicA, "c 1 x, c 2 x")
	r.locked(func() {
		r.rows["b"] = maps.Clone(r.rows["a"])
		delete(r.rows["b"], 2) // before the task has noticed the rename
		r.log = append(r.log, logEntry{table: "a", newName: "b"})
	})
}

func TestOldTopicFollowsARenamedTable(t *testing.T) {
	r := newRig(t)
	r.startAndRename()
	records := "c 1 x, c 2 x, r 1 x, d 2 x, - 2"
	r.expect(topicA, records)
	r.insert("b", "y", 3)
	records += ", c 3 y"
	r.expect(topicA, records)
	r.expect("p.s.b", "c 3 y")
	r.expectStatus("s.a: it was renamed to s.b")
	_, raw := r.records(topicA)
	first := raw[0]
	last := raw[len(raw)-1]
	if want := strings.Replace(string(first.Key), ":1}", ":3}", 1); string(last.Key) != want {
		t.Errorf("the key after the rename is %s, want %s", last.Key, want)
	}
	if value := string(last.Value); !strings.Contains(value, `"table":"a"`) || strings.Contains(value, "p.s.b") {
		t.Errorf("the record does not have the old name: %s", value)
	}

	// A fault of the table concerns both topics, and each gets the rows once.
	r.replace("b", cdc.StaleRows, map[int]string{3: "z"})
	r.expect(topicA, records+", r 3 z, d 1 x, - 1")
	r.expect("p.s.b", "c 3 y, r 3 z")
}

// The column filter names the old table, so the records of the new name have a column that the old topic must not get.
func TestRenameIsNotFollowedPastAColumnFilter(t *testing.T) {
	suite.Slow(t)
	r := newRig(t)
	r.startAndRename("column.exclude.list", "s.a.card")
	r.expectMark(stale.Renamed)
	r.expectStatus(`the table "s.a" was renamed to "s.b"`)
}
