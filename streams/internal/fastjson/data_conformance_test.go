package fastjson

import (
	"reflect"
	"testing"

	"ottla.dev/ottla/internal/test/datatest"
)

func TestJSONReaderConforms(t *testing.T) {
	type record struct{ S string }
	d := Compile(reflect.TypeFor[record]())
	datatest.ReadsStrings(t, func(quoted string) string {
		var r record
		data := []byte(`{"S":` + quoted + `}`)
		if !d.Decode(data, reflect.ValueOf(&r).Elem()) {
			t.Fatalf("%s was declined", data)
		}
		clear(data) // the result must not refer to it
		return r.S
	})
}
