package rawjson_test

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/text/rawjson"
)

func FuzzCompactEqualsEncodingJSON(f *testing.F) {
	deep := strings.Repeat("[ ", rawjson.MaxDepth+1) + strings.Repeat("]", rawjson.MaxDepth+1)
	for _, text := range []string{
		"", " ", "1", " 1", "1 2", "01", "@1", "\ufeff{}", `{"a":"b c"}`, "{ \"a \\\" \" :\t[1 ,\r\n\"\\\\\" ] } ",
		"\"\xff \"", `"\ud800 "`, `"\x"`, "\"\t\"", "[1,]", deep, strings.ReplaceAll(deep, " ", ""), deep + "]",
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var want bytes.Buffer
		err := json.Compact(&want, text)
		if got := rawjson.Compact(text); (got == nil) != (err != nil) || !bytes.Equal(got, want.Bytes()) {
			t.Errorf("%q: got %q, want %q, %v", text, got, &want, err)
		}
	})
}
