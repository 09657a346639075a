package convert

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

func TestNumbersWithoutASchemaKeepTheirDigits(t *testing.T) {
	c := connecttest.New(t, JSON(), map[string]string{"schemas.enable": "false"})
	for text, want := range map[string]string{
		"12.50":                 "float64 12.5",
		"0.30000000000000004":   "float64 0.30000000000000004",
		"1.2345678901234567e30": "float64 1.2345678901234567E30",
		"1.500000000000000000":  "float64 1.5",
		"0.000000000000000000":  "float64 0.0",
		"9223372036854775807":   "int64 9223372036854775807",
		"9223372036854775808":   "connect.Decimal 9223372036854775808",
		"1.123456789012345678":  "connect.Decimal 1.123456789012345678",
		"99999999999999.99":     "connect.Decimal 99999999999999.99",
		"1e400":                 "connect.Decimal 1E+400",
		"1e-400":                "connect.Decimal 1E-400",
	} {
		_, value, err := c.Decode(t.Context(), connect.Target{}, []byte(text))
		again, encodeErr := c.Encode(t.Context(), connect.Target{}, nil, value)
		if got := fmt.Sprintf("%T %s", value, again); got != want || err != nil || encodeErr != nil {
			t.Errorf("%s: got %s (%v, %v), want %s", text, got, err, encodeErr, want)
		}
	}
}

func TestAFieldOutsideTheSchemaIsNotDropped(t *testing.T) {
	const schema = `"schema":{"type":"struct","fields":[{"field":"a","type":"int32"}]}`
	for _, c := range []struct {
		unknown, message string
		fails            bool
	}{
		{"reject", `{` + schema + `,"payload":{"a":1,"b":2}}`, true},
		{"reject", `{"payload":{"b":2,"a":1},` + schema + `}`, true},
		{"reject", `{` + schema + `,"payload":{"a":1,"b":null}}`, false},
		{"ignore", `{` + schema + `,"payload":{"a":1,"b":2}}`, false},
	} {
		converter := connecttest.New(t, JSON(), map[string]string{UnknownFieldsProperty: c.unknown})
		_, _, err := converter.Decode(t.Context(), connect.Target{}, []byte(c.message))
		if (err != nil) != c.fails || c.fails && !strings.Contains(err.Error(), `no field "b"`) {
			t.Errorf("%s with %s: got %v", c.message, c.unknown, err)
		}
	}
}
