package catalog_test

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
)

// The file has a key and a value on each line. A program without plain views created the tables t and alias over one
// topic, and the view earlier. Then the plain view a was created, read by m, and renamed to v; and t was created again.
func TestStoredDefinitionsKeepTheirDependencies(t *testing.T) {
	stored, err := os.ReadFile("testdata/definitions1.txt")
	if err != nil {
		t.Fatal(err)
	}
	var c catalog.Catalog
	for line := range strings.Lines(string(stored)) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		if err := c.Apply(&kgo.Record{
			Offset: c.Next,
			Key:    []byte(key),
			Value:  append([]byte(nil), value...),
		}); err != nil {
			t.Fatal(err)
		}
	}
	entries := c.Entries()
	var got strings.Builder
	byName := map[string]catalog.Entry{}
	for _, e := range entries {
		byName[e.Name] = e
		got.WriteString(string(e.Kind) + ":")
		for _, dropped := range catalog.DependenciesOf(entries).Cascade(e) {
			got.WriteString(" " + dropped.Name)
		}
		got.WriteString(";" + e.Outdated + "\n")
	}
	const want = `table: m v alias;
view: earlier;the table t was emptied; run REFRESH MATERIALIZED VIEW earlier
view: later;
view: m;
table: earlier later t;
plain view: m v;
`
	if got.String() != want {
		t.Errorf("got\n%swant\n%s", &got, want)
	}

	table := byName["t"].Table
	topicID := [16]byte(byName["t"].TopicID)
	if table.Unsupported != "" || !table.Columns[0].NotNull || table.Start.In(topicID)[0] != 3 {
		definition, _ := json.Marshal(table)
		t.Errorf("the table is %s %s", definition, table.Unsupported)
	}
	if !c.IsLeftOver("t", topicID) || c.IsLeftOver("t", [16]byte{1}) {
		t.Error("only the topic with the table's ID must be left over")
	}
	if _, err := sql.DecodePlan(byName["later"].Plan); err != nil {
		t.Error(err)
	}
}
