package recordcmd

import (
	"reflect"
	"testing"

	"ottla.dev/ottla/internal/text/rawjson"
)

func TestRecordsArePrintedAsEncodingJSONWould(t *testing.T) {
	data := []datum{
		{}, {text: []byte{}}, {text: []byte("<é\"\n\u2028")}, {text: []byte{0xff}}, {[]byte(`{"a": 1}`), true},
	}
	for _, d := range data {
		full := consumed{"t", 1, 2, 3, d, data[2], headerList{{"a\xff", d}, {"b", data[3]}}}
		for _, c := range []consumed{full, {Timestamp: -1, Value: d}} {
			want, err := rawjson.Marshal(c)
			if got := c.appendJSON(nil); err != nil || string(got) != string(want) {
				t.Errorf("got %s, want %s, %v", got, want, err)
			}
		}
	}
}

func TestAFieldIsFoundAsInTheWholeValue(t *testing.T) {
	for _, text := range []string{
		`{"a": 1.50, "a.b": "x\n", "b": null, "c": {"b": [1, {"d": 2}], "a": true}, "\u0064": "é"}`,
		`{"a": {"b": 1}, "a": {"c": 2}}`, `{"a": 1} junk`, `{"a": 1, junk`, `[{"a": 1}]`, `"a"`, ``,
	} {
		d := datum{[]byte(text), true}
		for _, path := range []string{"a", "a.b", "a.c", "b", "c", "c.b", "c.x", "d", "x"} {
			got, gotErr := descend(d.Fields(path), path, path)
			want, wantErr := descend(parseJSON(d.text), path, path)
			if !reflect.DeepEqual(got, want) || (gotErr == nil) != (wantErr == nil) {
				t.Errorf("%s of %s: got %v, %v; want %v, %v", path, text, got, gotErr, want, wantErr)
			}
		}
	}
}
