package postgres

import (
	"testing"

	"ottla.dev/ottla/internal/test/datatest"
)

func TestJSONStringsConform(t *testing.T) {
	datatest.QuotesStrings(t, datatest.JacksonText, func(s string) string {
		return string(appendJSON(nil, s))
	})
}

func TestDecimalsConform(t *testing.T) {
	datatest.ParsesDecimals(t, func(text string) (string, bool) {
		d, err := parseDecimal([]byte(text))
		if err != nil {
			return "", false
		}
		return d.String(), true
	})
}
