package streams_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/streamstest"
)

// A table reads the row that an update replaces only if a later step needs it, however far below that step is.
func TestStepsThatNeedReplacedRows(t *testing.T) {
	type rows = streams.Table[string, string]
	both := func(l, r string) string { return l + r }
	for name, c := range map[string]struct {
		step func(rows) rows
		want []string
	}{
		"Filter": {
			func(in rows) rows { return in.Filter(func(_, v string) bool { return v == "A" }) },
			[]string{"A", ""},
		},
		"Coalesce": {
			func(in rows) rows { return streams.JoinTables(in.Coalesce(), in, both) },
			[]string{"AA", "AB", "BB"},
		},
		"Suppress": {
			func(in rows) rows { return streams.JoinTables(in.Suppress("held", 5*ms), in, both) },
			[]string{"AA", "AB"},
		},
	} {
		b := streams.NewBuilder()
		upper := streams.MapTableValues(streams.TableOf(b, text("l")), strings.ToUpper)
		c.step(upper).Stream().Filter(func(key, _ string) bool { return key == "k" }).To(text("o"))
		d := streamstest.New(t, b)
		streamstest.WriteAt(d, text("l"), "k", "a", at(0))
		streamstest.WriteAt(d, text("l"), "other", "x", at(10))
		d.Restart()
		streamstest.WriteAt(d, text("l"), "k", "b", at(11))
		equal(t, name, values(streamstest.Read(d, text("o"))), c.want)
	}
}

func TestReplacedRowsAreNotReadWithoutNeed(t *testing.T) {
	var seen []string
	b := streams.NewBuilder()
	streams.MapTableValues(streams.TableOf(b, text("l")), func(v string) string {
		seen = append(seen, v)
		return v
	}).Stream().To(text("o"))
	d := streamstest.New(t, b)
	streamstest.Write(d, text("l"), "k", "a")
	streamstest.Write(d, text("l"), "k", "b")
	equal(t, "mapped values", seen, []string{"a", "b"})
}
