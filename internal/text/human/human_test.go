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
		{OrDash("") + OrDash("x"), "-x"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}
