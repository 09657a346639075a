package bsondoc

import (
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
