package catalog_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql/catalog"
)

// The records are in the stored form of version 1.
func TestTheEarlierEntryOfANameWins(t *testing.T) {
	entry := func(id, more string) string {
		return `{"version":1,"kind":"view","name":"v","id":"` + id + `","text":"…","created_ms":1,"inputs":["t"],` +
			`"table":{"topic":"v","columns":[{"name":"n"}],"keyed":true},"settings":{"partitions":2,"grace_ms":5,"idle_ms":0}` + more + `}`
	}
	var c catalog.Catalog
	for i, step := range []struct {
		key, value, want string
		invalid          bool
	}{
		{key: "v/b", value: entry("b", ""), want: "_ottla_sql-v-b false"},
		{key: "v/a", value: entry("a", ""), want: "_ottla_sql-v-b false"},
		{key: "v/b", value: entry("b", `,"dropping":true`), want: "_ottla_sql-v-b true"},
		{key: "v/b", want: "_ottla_sql-v-a false"},
		{key: "w/c", value: entry("c", ""), want: "_ottla_sql-v-a false", invalid: true},
		{key: "v/a", value: "{", invalid: true},
	} {
		r := &kgo.Record{Offset: int64(i), Key: []byte(step.key)}
		if step.value != "" {
			r.Value = []byte(step.value)
		}
		err := c.Apply(r)
		got := ""
		for _, e := range c.Entries() {
			got += fmt.Sprint(e.Application(), " ", e.Dropping)
			if e.Settings.Grace != 5 || !c.Tables()[0].Keyed || c.Tables()[0].Name != "v" {
				t.Errorf("step %d: %+v", i, e)
			}
		}
		if got != step.want || (err != nil) != step.invalid {
			t.Errorf("step %d: got %q, %v", i, got, err)
		}
	}
}
