package iceberg

import (
	"encoding/json"
	"reflect"
	"testing"
)

func TestStoredUpsertStateKeepsItsFormat(t *testing.T) {
	const stored = `{"key-columns":["id"],"key-is-not-id":true,"events":true,"source":"shop.public.orders",
		"truncated-at":3,"whole-updates":true,"fields":["id","n"],"dropped":["old"],"defaults":{"2":"BwAAAA=="},
		"latest":4,"caught-up-ms":5,"starts":{"in-0":6},"position":[1,2]}`
	want := upsertState{
		KeyColumns:   []string{"id"},
		KeyIsNotID:   true,
		Events:       true,
		Source:       "shop.public.orders",
		Position:     sourcePosition{1, 2},
		TruncatedAt:  3,
		WholeUpdates: true,
		Fields:       []string{"id", "n"},
		Dropped:      []string{"old"},
		Defaults:     map[int][]byte{2: {7, 0, 0, 0}},
		Latest:       4,
		CaughtUpMs:   5,
		Starts:       map[string]int64{"in-0": 6},
	}
	var got upsertState
	must(t, json.Unmarshal([]byte(stored), &got))
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
