package schemaconvert

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/avro"
	"github.com/twmb/franz-go/pkg/sr"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

type rig struct {
	*testing.T
	url     string
	handler http.Handler
	client  *sr.Client
}

func start(t *testing.T) rig {
	t.Parallel()
	r, err := registry.Open(t.Context(), registry.Config{Properties: map[string]string{
		"kafkastore.bootstrap.servers": ottlatest.NewCluster(t).Bootstrap()[0], "kafkastore.timeout.ms": "300000",
	}})
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(r.Handler())
	t.Cleanup(func() {
		server.Close()
		r.Close(context.Background())
	})
	cl, _ := sr.NewClient(sr.URLs(server.URL), sr.HTTPClient(server.Client()))
	return rig{t, server.URL, r.Handler(), cl}
}

func (r rig) converter(p connect.Plugin[connect.Converter], settings ...string) connect.Converter {
	props := map[string]string{"schema.registry.url": r.url}
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		props[name] = value
	}
	return connecttest.New(r, p, props)
}

func (r rig) encode(c connect.Converter, topic string, st *connect.Struct) []byte {
	r.Helper()
	data, err := c.Encode(r.Context(), connect.Target{Topic: topic}, st.Schema, st)
	if err != nil {
		r.Fatal(topic, ": ", err)
	}
	return data
}

func (r rig) decode(c connect.Converter, data []byte) (*connect.Schema, string) {
	r.Helper()
	s, v, err := c.Decode(r.Context(), connect.Target{}, data)
	if err != nil {
		r.Fatal(err)
	}
	return s, r.text(s, v)
}

func (r rig) text(s *connect.Schema, v any) string {
	text, err := convert.AppendJSON(nil, s, v)
	if err != nil {
		r.Fatal(err)
	}
	return string(text)
}

func (r rig) register(subject string, schemaType sr.SchemaType, text string, refs ...sr.SchemaReference) []byte {
	id, err := r.client.RegisterSchema(r.Context(), subject,
		sr.Schema{Schema: text, Type: schemaType, References: refs}, -1, -1)
	if err != nil {
		r.Fatal(err)
	}
	return []byte{0, 0, 0, 0, byte(id)}
}

func of(t connect.Type) *connect.Schema { return &connect.Schema{Type: t} }

// record takes a name, a schema and a value for each field.
func record(name string, fields ...any) *connect.Struct {
	st := &connect.Struct{Schema: &connect.Schema{Type: connect.TypeStruct, Name: name}}
	for i := 0; i < len(fields); i += 3 {
		st.Schema.Fields = append(st.Schema.Fields, connect.Field{
			Name:   fields[i].(string),
			Schema: fields[i+1].(*connect.Schema),
		})
		st.Values = append(st.Values, fields[i+2])
	}
	return st
}

func everyType() *connect.Struct {
	text := of(connect.TypeString)
	row := record("shop.Row", "city", text, "Brno")
	return record("shop.Order",
		"i8", of(connect.TypeInt8), int8(-8), "i16", of(connect.TypeInt16), int16(16), "i32", of(connect.TypeInt32),
		int32(-32),
		"i64", of(connect.TypeInt64), int64(1)<<60, "f32", of(connect.TypeFloat32), float32(1.5), "f64",
		of(connect.TypeFloat64), -2.25,
		"yes", of(connect.TypeBoolean), true, "text", text, "é\n", "raw", of(connect.TypeBytes), []byte("ab"), "none",
		text.AsOptional(), nil,
		"price", connect.DecimalSchema(2), connect.Decimal{Unscaled: big.NewInt(-1250), Scale: 2},
		"day", connect.DateSchema(), time.Date(2024, 2, 29, 0, 0, 0, 0, time.UTC), "time", connect.TimeSchema(),
		time.UnixMilli(3_723_004).UTC(),
		"at", connect.TimestampSchema(), time.UnixMilli(1_700_000_000_123).UTC(),
		"list", &connect.Schema{Type: connect.TypeArray, Value: text}, []any{"a", "b"},
		"names", &connect.Schema{Type: connect.TypeMap, Key: text, Value: text}, connect.Map{{Key: "k", Value: "v"}},
		"codes", &connect.Schema{Type: connect.TypeMap, Key: of(connect.TypeInt32), Value: text},
		connect.Map{{Key: int32(1), Value: "v"}},
		"before", row.Schema.AsOptional(), nil, "after", row.Schema.AsOptional(), row)
}

func formats() map[string]connect.Plugin[connect.Converter] {
	return map[string]connect.Plugin[connect.Converter]{"avro": Avro(), "protobuf": Protobuf(), "json": JSONSchema()}
}

func TestRoundTrips(t *testing.T) {
	r := start(t)
	value := everyType()
	for name, p := range formats() {
		data := r.encode(r.converter(p, "optional.for.nullables=true", "json.fail.invalid.schema=true"), name, value)
		reader := r.converter(p)
		s, got := r.decode(reader, data)
		if want := r.text(value.Schema, value); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", name, got, want)
		}
		for i, f := range value.Schema.Fields {
			if g := s.Fields[i].Schema; g.Type != f.Schema.Type || name != "protobuf" && !g.Equal(f.Schema) {
				t.Errorf("%s: field %s: got %+v, want %+v", name, f.Name, g, f.Schema)
			}
		}
		for i := range data { // damaged data must not panic, and is never the registry's fault
			damaged := append([]byte{}, data...)
			damaged[i] ^= 0xf5
			for _, input := range [][]byte{data[:i], damaged} {
				_, _, err := reader.Decode(t.Context(), connect.Target{}, input)
				if errors.As(err, new(connect.Retriable)) {
					t.Errorf("%s: %x: %v", name, input, err)
				}
			}
		}
		key, err := reader.Encode(t.Context(), connect.Target{Topic: name, Role: connect.RoleKey},
			of(connect.TypeString), "k")
		if _, got := r.decode(reader, key); err != nil || got != `"k"` {
			t.Errorf("%s: primitive key: got %s, %v", name, got, err)
		}
	}
}

func TestAvroSchemaAndBytes(t *testing.T) {
	r := start(t)
	value := record("db.t.Key", "id", &connect.Schema{Type: connect.TypeInt16, Default: int16(0)}, int16(1),
		"snapshot",
		&connect.Schema{
			Type:     connect.TypeString,
			Optional: true,
			Default:  "false",
			Name:     "io.debezium.data.Enum",
			Version:  1,
		},
		nil,
		"price", connect.DecimalSchema(2).AsOptional(), nil)
	data := r.encode(
		r.converter(Avro(),
			"value.subject.name.strategy=io.confluent.kafka.serializers.subject.TopicRecordNameStrategy"),
		"t",
		value,
	)
	const want = `{"type":"record","name":"Key","namespace":"db.t","fields":[` +
		`{"name":"id","type":{"type":"int","connect.default":0,"connect.type":"int16"},"default":0},` +
		`{"name":"snapshot","type":[{"type":"string","connect.version":1,"connect.default":"false",` +
		`"connect.name":"io.debezium.data.Enum"},"null"],"default":"false"},` +
		`{"name":"price","type":["null",{"type":"bytes","scale":2,"precision":64,"connect.version":1,"connect.parameters":{"scale":"2"},` +
		`"connect.name":"org.apache.kafka.connect.data.Decimal","logicalType":"decimal"}],"default":null}],"connect.name":"db.t.Key"}`
	if got, err := r.client.SchemaByVersion(t.Context(), "t-db.t.Key", 1); err != nil || got.Schema.Schema != want {
		t.Errorf("got  %s, %v\nwant %s", got.Schema.Schema, err, want)
	}
	if string(data) != "\x00\x00\x00\x00\x01\x02\x00\x0afalse\x00" {
		t.Errorf("got %q", data)
	}
}

func TestSchemasOfOtherProducers(t *testing.T) {
	r := start(t)
	const color = `{"type":"enum","name":"Color","symbols":["RED","BLUE"]}`
	const car = `{"type":"record","name":"Car","fields":[{"name":"color","type":COLOR},{"name":"u","type":["null",` +
		`"int","string"]},{"name":"n","type":"long","default":4}]}`
	r.register("color", sr.TypeAvro, color)
	header := r.register(
		"cars-value",
		sr.TypeAvro,
		strings.Replace(car, "COLOR", `"Color"`, 1),
		sr.SchemaReference{Name: "Color", Subject: "color", Version: 1},
	)
	data, err := avro.MustParse(strings.Replace(car, "COLOR", color, 1)).
		AppendEncode(header, map[string]any{"color": "BLUE", "u": "x", "n": 4})
	if err != nil {
		t.Fatal(err)
	}
	if _, got := r.decode(r.converter(Avro()), data); got != `{"color":"BLUE","u":{"int":null,"string":"x"},"n":4}` {
		t.Errorf("Avro: got %s", got)
	}
	value := record("Car", "u", of(connect.TypeString), "x", "color", of(connect.TypeString), "BLUE")
	latest := r.converter(Avro(), "auto.register.schemas=false",
		"use.latest.version=true", "latest.compatibility.strict=false")
	if got := r.encode(latest, "cars", value); string(got) != string(data) {
		t.Errorf("use.latest.version: got %x, want %x", got, data)
	}
	for _, c := range [][2]string{
		{"auto.register.schemas=true", "incompatible"}, {"auto.register.schemas=false", "40403"},
	} {
		_, err := r.converter(Avro(), c[0]).Encode(t.Context(), connect.Target{Topic: "cars"}, value.Schema, value)
		if err == nil || !strings.Contains(err.Error(), c[1]) || errors.As(err, new(connect.Retriable)) {
			t.Errorf("%s: got %v", c[0], err)
		}
	}

	header = r.register("p", sr.TypeProtobuf,
		`syntax = "proto3"; message A {} message B { message C { E e = 1; oneof o { uint32 x = 2; string y = 3; `+
			`} } } enum E { Z = 0; ONE = 1; }`)
	_, got := r.decode(r.converter(Protobuf()), append(header, 4, 2, 0, 0x08, 1, 0x10, 9))
	if got != `{"o_0":{"x":9,"y":null},"e":"ONE"}` {
		t.Errorf("Protobuf: got %s", got)
	}
	r.register("n", sr.TypeJSON, `{"type":["integer","null"]}`)
	header = r.register("j", sr.TypeJSON,
		`{"type":"object","properties":{"z":{"$ref":"n.json"},"a":{"type":"string"}}}`,
		sr.SchemaReference{Name: "n.json", Subject: "n", Version: 1})
	if _, got := r.decode(
		r.converter(JSONSchema()), append(header, `{"z":1,"other":null}`...),
	); got != `{"z":1,"a":null}` {
		t.Errorf("JSON Schema: got %s", got)
	}

	for subject, c := range map[string][2]string{
		"recursive": {`{"type":"record","name":"L","fields":[{"name":"next","type":["null","L"]}]}`, "\x00"},
		"too many values": {
			`{"type":"array","items":{"type":"record","name":"Empty","fields":[]}}`, "\xfe\xff\xff\xff\xff\x0f\x00",
		},
	} {
		_, _, err := r.converter(Avro()).Decode(t.Context(), connect.Target{},
			append(r.register(subject, sr.TypeAvro, c[0]), c[1]...))
		if err == nil || !strings.Contains(err.Error(), subject) {
			t.Errorf("got %v, want %q", err, subject)
		}
	}
}

func TestEmptyStructsCannotExhaustMemory(t *testing.T) {
	r := start(t)
	var fields, properties []string
	for i := range 200 {
		fields = append(fields, fmt.Sprintf("bool f%d = %d;", i, i+1))
		properties = append(properties, fmt.Sprintf(`"f%d":{"type":"boolean"}`, i))
	}
	for name, data := range map[string][]byte{
		"protobuf": append(
			r.register("p", sr.TypeProtobuf,
				`syntax = "proto3"; message L { repeated W w = 1; } message W {`+strings.Join(fields, "")+"}"),
			"\x00"+strings.Repeat("\x0a\x00", 2000)...,
		),
		"json": append(
			r.register("j", sr.TypeJSON, `{"type":"array","items":{"properties":{`+strings.Join(properties, ",")+"}}}"),
			"["+strings.Repeat("{},", 2000)+"{}]"...),
	} {
		_, _, err := r.converter(formats()[name]).Decode(t.Context(), connect.Target{}, data)
		if err == nil || !strings.Contains(err.Error(), "too many values") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestAuthenticationAndOutage(t *testing.T) {
	r := start(t)
	value := record("R", "a", of(connect.TypeBoolean), true)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if user, password, _ := req.BasicAuth(); user != "u" || password != "s3cret" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		r.handler.ServeHTTP(w, req)
	}))
	server.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	server.StartTLS()
	defer server.Close()
	store := filepath.Join(t.TempDir(), "ca.pem")
	os.WriteFile(store, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600)
	try := func(userInfo string, props map[string]string) error {
		props["schema.registry.url"] = strings.Replace(server.URL, "//", "//"+userInfo, 1)
		props["schema.registry.ssl.truststore.type"] = "PEM"
		props["schema.registry.ssl.truststore.location"] = store
		env := connecttest.Env(t, Avro().Config, props)
		c, err := Avro().New(env)
		if err != nil {
			t.Fatal(err)
		}
		_, err = c.Encode(t.Context(), connect.Target{Topic: "t"}, value.Schema, value)
		return err
	}
	if err := errors.Join(try("u:s3cret@", map[string]string{}),
		try("", map[string]string{
			"basic.auth.credentials.source": "USER_INFO", "basic.auth.user.info": "u:s3cret",
		})); err != nil {
		t.Error(err)
	}
	denied := try("x:s3cret@", map[string]string{})
	server.Close()
	for _, err := range []error{denied, try("u:s3cret@", map[string]string{})} {
		if !errors.As(err, new(connect.Retriable)) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("got %v, want a retriable error without the password", err)
		}
	}
}

func TestConfluentPythonDeserializers(t *testing.T) {
	python := testbed.ConfluentPython(t)
	r := start(t)
	value := everyType()
	records := map[string][]byte{}
	for name, p := range formats() {
		records[name] = r.encode(r.converter(p, "optional.for.nullables=true"), name, value)
	}
	input, _ := json.Marshal(records)
	path := filepath.Join(t.TempDir(), "output.json")
	testbed.Run(t, exec.Command(python, "testdata/deserializers.py", r.url, string(input), path))
	output, _ := os.ReadFile(path)
	var back map[string]struct{ Header, Data []byte }
	if err := json.Unmarshal(output, &back); err != nil {
		t.Fatal(err)
	}
	for name, p := range formats() {
		target := connect.Target{Headers: []connect.RawHeader{{Name: "__value_schema_id", Value: back[name].Header}}}
		s, v, err := r.converter(p).Decode(t.Context(), target, back[name].Data)
		if err != nil || r.text(s, v) != r.text(value.Schema, value) {
			t.Errorf("%s from Python: got %v, %v", name, v, err)
		}
	}
}
