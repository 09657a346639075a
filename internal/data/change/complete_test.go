package change_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/data/change"
)

func TestOrigins(t *testing.T) {
	type offsets = map[int32]int64
	const none = -1
	for name, c := range map[string]struct {
		header string
		starts offsets
		want   int32
	}{
		"nothing deleted":            {"", offsets{0: 0, 1: 0}, none},
		"no reading":                 {"", offsets{0: 0, 1: 5}, 1},
		"a reading from the start":   {string(change.FormatStarts(offsets{0: 3, 1: 5})), offsets{0: 1, 1: 5}, none},
		"a reading that has expired": {"0:3,1:5", offsets{0: 4, 1: 5}, 0},
		"a later partition":          {"0:3", offsets{0: 3, 1: 1}, 1},
		"a broken header":            {"0:x,y:3,3", offsets{0: 1}, 0},
	} {
		origins := change.Origins{}
		origins.AddReading([]byte(c.header))
		got, found := origins.FirstIncomplete(c.starts)
		if !found {
			got = none
		}
		if got != c.want {
			t.Errorf("%s: got partition %d, want %d", name, got, c.want)
		}
	}
}

func TestIncompleteErrorNamesTheCommand(t *testing.T) {
	for want, source := range map[string]change.Source{
		"CONNECTOR TABLE":    {},
		"shop public.orders": {Server: "shop", Database: "db", Schema: "public", Table: "orders"},
		"shop 'db.my table'": {Server: "shop", Database: "db", Table: "my table"},
	} {
		err := &change.IncompleteError{Topic: "t", Source: source}
		if !strings.Contains(err.Error(), "`ottla connect snapshot "+want+"`") {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
