package convert

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

// White space turns off the decoder's shortcuts, and a new converter has kept nothing.
func TestShortcutsDoNotChangeAValue(t *testing.T) {
	const schema = `{"type":"struct","fields":[{"field":"n","type":"int32","optional":true,"default":7},
		{"field":"source","type":"struct","optional":true,"fields":[{"field":"lsn","type":"int64"}]},
		{"field":"s","type":"string","optional":true}]}`
	properties := map[string]string{"replace.null.with.default": "false"}
	roundTrip := func(c connect.Converter, payload string) string {
		data := fmt.Appendf(nil, `{"schema":%s,"payload":%s}`, schema, payload)
		decoded, value, err := c.Decode(t.Context(), connect.Target{}, data)
		if err != nil {
			return "invalid"
		}
		clear(data) // as CopiesInput allows
		text, err := c.Encode(t.Context(), connect.Target{}, decoded, value)
		return fmt.Sprint(string(text), err)
	}
	used := connecttest.New(t, JSON(), properties)
	for _, payload := range []string{
		`{"n":1,"source":{"lsn":1},"s":"a"}`,
		`{"n":2,"source":{"lsn":1},"s":"b"}`,
		`{"n":2,"source":{"lsn":12},"s":"b","n":3}`,
		`{"n":null,"source":null}`,
		`{"n":null,"s":"c","source":{"lsn":12}}`,
		`{"n":2147483647,"source":{"lsn":9223372036854775807}}`,
		`{"n":1,"source":{"lsn":9223372036854775808}}`,
		`{"n":1,"source":{"lsn":18446744073709551617}}`,
		`{"n":2147483648}`,
		`{"n":1e2}`,
		`{"n":1,}`,
		`{}`,
	} {
		spaced := strings.NewReplacer("{", "{ ", ",", " ,", "}", " }").Replace(payload)
		want := roundTrip(connecttest.New(t, JSON(), properties), spaced)
		if got := roundTrip(used, payload); got != want {
			t.Errorf("%s gives %s, want %s", payload, got, want)
		}
	}
}
