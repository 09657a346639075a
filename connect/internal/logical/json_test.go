package logical

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/data/change"
)

func TestPutExacts(t *testing.T) {
	for _, c := range []struct{ standIn, text, want string }{
		{"null", "NaN", `"NaN"`},
		{"2629800000000", "1 mon", `"1 mon"`},
		{"1.0E20", "100000000000000000001", "100000000000000000001"},
		{`"Ag=="`, "10", `"10"`},
		{"1001", "00:00:01.001234", "1001.234"},
		{"-1", "1969-12-31 23:59:59.999999999", "-0.000001"},
		{"5", "1970-01-02 00:00:00.005", `"1970-01-02 00:00:00.005"`},
		{`[1, {"a": 2}]`, "{{1},{2}}", `"{{1},{2}}"`},
	} {
		const frame = ` {"a": "\"b", "c": {"b": 1}, "r\u006fw" : {"x": [], "b" : @ }}`
		text := strings.Replace(frame, "@", c.standIn, 1)
		all := change.Exacts{
			{Path: []string{"row", "b"}, Text: c.text},
			{Path: []string{"c", "b"}, Text: "1.0", Equivalent: true},
			{Path: []string{"a", "b"}, Text: "not in the text"},
		}
		got, standIns := PutExacts([]byte(text), all)
		if want := strings.Replace(frame, "@", c.want, 1); string(got) != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if back := PutStandIns(got, standIns); string(back) != text {
			t.Errorf("restored %s, want %s", back, text)
		}
		for end := range text {
			PutExacts([]byte(text[:end]), all) // must not panic
		}
	}
}
