package payload

import (
	"testing"

	"ottla.dev/ottla/internal/test/datatest"
)

func TestJSONStringsConform(t *testing.T) {
	datatest.QuotesStrings(t, datatest.Go, func(s string) string {
		return Quote(s)
	})
}
