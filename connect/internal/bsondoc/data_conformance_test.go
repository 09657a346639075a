package bsondoc

import (
	"fmt"
	"testing"

	"ottla.dev/ottla/internal/test/datatest"
)

func TestJSONStringsConform(t *testing.T) {
	datatest.QuotesStrings(t, datatest.MongoDB, func(s string) string {
		var w writer
		w.text(s)
		return string(w.out)
	})
}

func TestJSONReaderConforms(t *testing.T) {
	datatest.ReadsStrings(t, func(quoted string) string {
		v, _ := ParseValue(quoted)
		return fmt.Sprint(v)
	})
	if v, err := ParseValue(`'it\'s'`); v != "it's" {
		t.Errorf("got %v, %v", v, err)
	}
}
