package mysql

import (
	"testing"

	"ottla.dev/ottla/internal/test/datatest"
)

func TestJSONStringsConform(t *testing.T) {
	datatest.QuotesStrings(t, datatest.JacksonText, func(s string) string {
		var w jsonWriter
		w.string([]byte(s))
		return string(w.out)
	})
}
