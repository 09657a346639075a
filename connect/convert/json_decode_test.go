package convert_test

import (
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
)

func TestBareNaNInADocument(t *testing.T) {
	c := connecttest.New(t, convert.JSON(), map[string]string{"schemas.enable": "false"})
	for text, want := range map[string]string{
		`{"a": [NaN, -Infinity], "b": Infinity}`: `{"a":["NaN","-Infinity"],"b":"Infinity"}`,
		`{"a": NaNs}`:                            "",
		`NaN`:                                    "",
	} {
		var got []byte
		_, value, err := c.Decode(t.Context(), connect.Target{}, []byte(text))
		if err == nil {
			got, err = convert.AppendJSON(nil, nil, value)
		}
		if string(got) != want {
			t.Errorf("%s: got %s (%v), want %s", text, got, err, want)
		}
	}
}
