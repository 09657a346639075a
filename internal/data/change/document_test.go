package change_test

import (
	"testing"

	"ottla.dev/ottla/internal/data/change"
)

func TestDocumentJSON(t *testing.T) {
	for text, want := range map[string]string{
		`{"a": -1}`:                        `{"a": -1}`,
		`{"a": NaN,"b": [1,-Infinity]}`:    `{"a": {"$numberDouble":"NaN"},"b": [1,{"$numberDouble":"-Infinity"}]}`,
		`{"NaN": "\" NaN\\","b": NaN}`:     `{"NaN": "\" NaN\\","b": {"$numberDouble":"NaN"}}`,
		`{"a": {"$numberDecimal": "NaN"}}`: `{"a": {"$numberDecimal": "NaN"}}`,
		`"NaN\`:                            `"NaN\`,
	} {
		if got := change.DocumentJSON(text); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
