package sqlview

import (
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/text/secret"
)

func decode(t *testing.T, sqlType string, role connect.Role, record string) string {
	t.Helper()
	plugin := Plugins().Converters[0]
	config, _ := plugin.Config.Parse(map[string]string{ColumnsProperty: Columns{{"v", sqlType}}.String()})
	c, err := plugin.New(connect.Env{Config: config})
	if err != nil {
		t.Fatal(err)
	}
	schema, row, err := c.Decode(t.Context(), connect.Target{Role: role}, []byte(record))
	if err != nil {
		return err.Error()
	}
	text, err := (&convert.JSONEncoder{NumericDecimals: true}).Append(nil, schema, row)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestValuesGetTheirTypesWithoutRounding(t *testing.T) {
	const misfit = "does not have that type"
	for _, c := range []struct{ sqlType, written, want string }{
		{"numeric(22,2)", "12345678901234567890.1", ":12345678901234567890.10}"},
		{"numeric(4,1)", "1.25", misfit},
		{"numeric", "1.5", `{"scale":1,"value":"Dw=="}`},
		{"bigint", "1.5", misfit},
		{"smallint", "70000", misfit},
		{"integer[]", "[1,null]", ":[1,null]}"},
		{"integer[]", "1", misfit},
		{"timestamp", `"1970-01-01T00:00:01.000002Z"`, ":1000002}"},
		{"time", `"00:00:01.5"`, ":1500000}"},
		{"date", `"1969-12-31"`, ":-1}"},
		{"double precision", "2", ":2.0}"},
		{"", `{"a":1}`, `:"{\"a\":1}"}`},
		{"text", "null", ":null}"},
		{"text", `"a","added":1`, `does not know the column "added"`},
	} {
		if got := decode(t, c.sqlType, connect.RoleValue, `{"v":`+c.written+`}`); !strings.Contains(got, c.want) {
			t.Errorf("%s as %s: got %s, want %s", c.written, c.sqlType, got, c.want)
		}
	}
}

func TestANullKeyNamesItsRemedy(t *testing.T) {
	if got := decode(t, "text", connect.RoleKey, `{"v":null}`); !strings.Contains(got, "key.converter.columns=") {
		t.Errorf("got %s", got)
	}
}

func TestTheDefaultConverterNamesTheCommandForAView(t *testing.T) {
	config, _ := convert.JSON().Config.Parse(nil)
	c, err := convert.JSON().New(connect.Env{Config: config})
	if err != nil {
		t.Fatal(err)
	}
	ofView := connect.Target{Headers: []connect.RawHeader{{Name: "ottla.view"}}}
	_, _, err = c.Decode(t.Context(), ofView, []byte(`{"id":1}`))
	if err == nil || !strings.Contains(err.Error(), "ottla connect capture VIEW --to") {
		t.Fatalf("got %v", err)
	}
	if shown := secret.HideRow(err.Error(), nil); shown != err.Error() {
		t.Errorf("the worker hides a part of the message: %s", shown)
	}
}
