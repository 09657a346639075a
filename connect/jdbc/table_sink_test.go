package jdbc

import (
	"testing"

	"ottla.dev/ottla/connect"
)

func TestOnlyASinkWithUpsertsNeedsAllRows(t *testing.T) {
	d := sqliteServer().open(t, "main")
	for want, config := range map[bool]props{true: upserts(), false: nil} {
		got, err := d.sink(confluentSink, config).sink.(connect.TableSink).NeedsAllRows(t.Context(), "t")
		if got != want || err != nil {
			t.Errorf("%v: got %t, %v", config, got, err)
		}
	}
}
