package human

import (
	"encoding/json"
	"testing"
)

func TestFormats(t *testing.T) {
	encoded, err := json.Marshal([]any{Timestamp(1_700_000_000_000), Bool(true)})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range [][2]string{
		{Count(0, "batch", "batches"), "0 batches"},
		{Count(1, "batch", "batches"), "1 batch"},
		{Time(-1), "no time"},
		{Time(0), "1970-01-01T00:00:00.000Z"},
		{string(encoded), `["2023-11-14T22:13:20.000Z",true]`},
		{Bool(true).String() + Bool(false).String(), "yes"},
		{Partitions(map[string][]int32{"b": {2}, "a": {0, 1}}), "a:0,1 b:2"},
		{List([]string{"a", "b"}, 2), "a, b"},
		{List([]string{"a", "b", "c"}, 2), "a, b and 1 more"},
		{OrDash("") + OrDash("x"), "-x"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}

func TestParseBytes(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "512B": 512, "8.2MB": 8_200_000, "1.5 GiB": 3 << 29, "100m": 1e8, "010k": 10_000, "1.01Ki": 1034,
		"9007199254740993": 1<<53 + 1, "8191PiB": 8191 << 50,
	} {
		if got, ok := ParseBytes(text); !ok || got != want {
			t.Errorf("%q: got %d, %v; want %d", text, got, ok, want)
		}
	}
	for _, text := range []string{
		"", "1.5", "1,5MB", "1.000MB", "-1", "-1GB", "1XB", "8192PiB", "9223372036854775808",
	} {
		if got, ok := ParseBytes(text); ok {
			t.Errorf("%q is accepted as %d", text, got)
		}
	}
}

func TestEditDistance(t *testing.T) {
	for pair, want := range map[[2]string]int{
		{"", "ab"}: 2, {"length", "length"}: 0, {"lenght", "length"}: 1, {"kitten", "sitting"}: 3, {"a", "abcdefg"}: 4,
	} {
		if got := EditDistance(pair[0], pair[1], 3); got != want {
			t.Errorf("%q: got %d, want %d", pair, got, want)
		}
	}
}
