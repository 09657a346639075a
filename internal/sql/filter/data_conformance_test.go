package filter

import (
	"testing"

	"ottla.dev/ottla/internal/test/datatest"
)

func TestJSONReaderConforms(t *testing.T) {
	datatest.ReadsStrings(t, func(quoted string) string { return unescape(quoted[1 : len(quoted)-1]) })
}
