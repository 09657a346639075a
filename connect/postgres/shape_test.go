package postgres

import (
	"encoding/json"
	"testing"

	"ottla.dev/ottla/connect/connecttest"
)

// If the shape of an unchanged table differed from the stored one, an upgrade would read every table again.
func TestShapeIsStable(t *testing.T) {
	config := map[string]string{
		"topic.prefix": "p", "database.hostname": "h", "database.user": "u", "database.dbname": "d",
	}
	s, _ := newSettings(connecttest.Env(t, properties(), config).Config)
	mood := columnHistory{labelOIDs: []uint32{20001}, labelNames: []string{"sad"}}
	table := relation{oid: 20003, file: 20009, columns: []attribute{
		{name: "id", number: 1, typ: numericOID, typmod: 10<<16 | 6},
		{name: "name", number: 2, typ: varcharOID, typmod: 24},
		{name: "mood", number: 4, typ: 20000, typmod: -1, columnHistory: mood},
	}}
	const want = `{"sum":1743787446,"count":3,"last":4,"label":20001,"file":20009}`
	if got := must(json.Marshal(s.shapeOf(table))); string(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// While the connector was behind, a column was added, written to, dropped and added again.
func TestGapInTheColumnNumbersMakesAnAddedColumnSuspect(t *testing.T) {
	config := map[string]string{
		"topic.prefix": "p", "database.hostname": "h", "database.user": "u", "database.dbname": "d",
	}
	s, _ := newSettings(connecttest.Env(t, properties(), config).Config)
	id := attribute{name: "id", number: 1, typ: textOID}
	earlier := s.shapeOf(relation{oid: 20003, file: 20003, columns: []attribute{id}})
	for number, want := range map[int]int{2: 0, 3: 1} {
		note := attribute{name: "note", number: number, typ: textOID}
		table := relation{oid: 20003, file: 20003, columns: []attribute{id, note}}
		if _, changed := s.reshape(earlier, table, 100); len(changed) != want {
			t.Errorf("with the number %d, %d columns are suspect, want %d", number, len(changed), want)
		}
	}
}
