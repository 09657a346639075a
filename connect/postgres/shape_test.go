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
