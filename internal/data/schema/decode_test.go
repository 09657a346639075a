package schema_test

import (
	"fmt"
	"testing"

	"ottla.dev/ottla/internal/data/schema"
	"ottla.dev/ottla/internal/data/schema/format"
)

func TestProtobufFieldsNameTheirLogicalTypes(t *testing.T) {
	meta := func(name, key, value string) string {
		return fmt.Sprintf(`[(confluent.field_meta) = { params: [{ key: "connect.name", value: "io.debezium.%s" }, `+
			`{ key: %q, value: %q }] }];`, name, key, value)
	}
	date := meta("time.Date", "connect.default", "1")
	r, err := schema.NewRegistered(format.TypeProtobuf, `syntax = "proto3";
		import "confluent/meta.proto"; import "google/protobuf/wrappers.proto";
		message Row { optional int32 a = 1 `+date+` google.protobuf.Int32Value b = 2 `+date+`
			repeated int32 c = 3 `+date+` string e = 4 `+meta("data.Enum", "allowed", `x,y\,z`)+` int32 n = 5; }`, nil)
	if err != nil {
		t.Fatal(err)
	}
	data, err := r.FromJSON([]byte(`{"a":1,"b":2,"c":[3],"e":"x","n":4}`))
	if err != nil {
		t.Fatal(err)
	}
	text, row, err := r.Decode(data)
	const want = `{"a":@d"1970-01-02","b":@d"1970-01-03","c":[@d"1970-01-04"],"e":"x","n":4}`
	if err != nil || string(text) != want {
		t.Fatalf("got %s and %v", text, err)
	}
	if enum := row.Field("e").SQLType(); enum != "enum('x','y,z')" || !row.Field("a").HasDefault {
		t.Errorf("got the type %s and the field %+v", enum, row.Field("a"))
	}
}
