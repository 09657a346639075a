package format

import (
	"testing"

	"ottla.dev/ottla/internal/test/datatest"
)

func TestJSONStringsConform(t *testing.T) {
	datatest.QuotesStrings(t, datatest.JacksonText, func(s string) string {
		return string(AppendTree(nil, s))
	})
}
