package convert

import (
	"reflect"
	"testing"
)

func TestCachedShapesChangeNoValue(t *testing.T) {
	var shapes shapeCache
	for range 2 {
		for _, text := range []string{
			`{}`,
			`{"id":1,"item":"tea","price":1.5}`,
			`{"id":2,"item":null,"price":[{"id":3},{}]}`,
			`{"price":1,"item":2,"id":3}`,
			`{"a":1,"b":2,"a":3}`,
			`{"ab":1,"c":2}`,
			`{"a":1,"bc":2}`,
			`{"Aa":1,"BB":2}`, // the same hash code
			`{"BB":1,"Aa":2}`,
			`{"\u0061":{"\u0062":{"a":1},"c":2},"\n":3}`,
			`{"a":1,"b":{"c":2,"d":`,
			`{"a":{"b":1}}`,
		} {
			want, wantErr := (&reader{data: []byte(text)}).schemaless(true)
			got, err := (&reader{data: []byte(text), shapes: &shapes}).schemaless(true)
			if !reflect.DeepEqual(err, wantErr) || err == nil && !reflect.DeepEqual(got, want) {
				t.Errorf("%s: got %v, %v; want %v, %v", text, got, err, want, wantErr)
			}
		}
	}
}
