package formats

import (
	"reflect"
	"testing"
)

func TestAFieldHidesAnEmbeddedOne(t *testing.T) {
	type base struct {
		ID   int `json:"id"`
		Tags int `json:"tags"`
	}
	type row struct {
		base
		Labels string `json:"tags"`
	}
	fields := fieldsOf(reflect.TypeFor[row]())
	if len(fields) != 2 || fields[1].typ.Kind() != reflect.String {
		t.Errorf("got %+v", fields)
	}
}
