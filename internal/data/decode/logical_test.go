package decode

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/data/value"
)

func TestBracketsInAnEmbeddedStringAreNotNesting(t *testing.T) {
	for _, text := range []string{strings.Repeat("[", value.MaxDepth), strings.Repeat(`\[`, value.MaxDepth)} {
		document := value.String(string(value.AppendQuoted(nil, text)))
		if got, err := embeddedJSON(nil, document); err != nil || got != value.String(text) {
			t.Errorf("%s is read as %s, %v", document.Describe(), got.Describe(), err)
		}
	}
}
