package iceberg_test

import (
	"encoding/json"
	"runtime"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/test/suite"
)

func TestNestedTypesKeepTheirJSON(t *testing.T) {
	const text = `{"id":1,"name":"a\"\u003c","required":true,"type":{"type":"map","key-id":2,"key":"string",` +
		`"value-id":3,"value":{"type":"list","element-id":4,"element":{"type":"struct","fields":[` +
		`{"id":5,"name":"b","required":false,"type":"decimal(9, 2)","doc":"d","write-default":{"x":[1]}},` +
		`{"id":6,"name":"c","required":false,"type":{"type":"struct","fields":[]}}]},` +
		`"element-required":true},"value-required":false},"unknown":null}`
	var field iceberg.Field
	if err := json.Unmarshal([]byte(text), &field); err != nil {
		t.Fatal(err)
	}
	if got, err := json.Marshal(field); string(got) != text {
		t.Errorf("got  %s, %v\nwant %s", got, err, text)
	}
	for _, invalid := range []string{
		`0`, `{"id":"1"}`, `{"type":1}`, `{"type":{"type":"set"}}`, `{"type":{"type":"struct","fields":{}}}`,
		`{"type":{"type":"list","element-id":1,"element":null,"element-required":true}}`,
		`{"type":{"type":"map","key-id":1,"key":"int","value-id":2,"value":"int"}}`,
	} {
		if json.Unmarshal([]byte(invalid), &field) == nil {
			t.Errorf("%s is accepted", invalid)
		}
	}
}

func TestTheWorkForATypeIsLinearInItsDepth(t *testing.T) {
	if !suite.Alone(t) {
		return
	}
	allocated := func(depth int) uint64 {
		// The kind comes last, so that no level can be skipped before it is known.
		text := strings.Repeat(`{"fields":[{"id":1,"name":"a","type":`, depth) + `"long"` +
			strings.Repeat(`}],"type":"struct"}`, depth)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		var nested iceberg.Type
		if err := json.Unmarshal([]byte(text), &nested); err != nil {
			t.Fatal(err)
		}
		if _, err := json.Marshal(nested); err != nil {
			t.Fatal(err)
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	if shallow, deep := allocated(100), allocated(1000); deep > 20*shallow {
		t.Errorf("%d bytes for 100 levels, and %d for 1,000", shallow, deep)
	}
}
