package restproxy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
)

func TestProduceWithSchemas(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.startRegistry()
	for i, c := range []struct {
		format               format
		schema, data, stored string
	}{
		{
			formatAvro,
			`{"type":"record","name":"n.R","fields":[{"name":"u","type":["null","long"]},
				{"name":"d","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}]}`,
			`{"u":{"long":9007199254740993},"d":"1z"}`, "\x02\x82\x80\x80\x80\x80\x80\x80\x20\x041z",
		},
		{formatProtobuf, `syntax="proto3"; package n; message R {int64 a_b=1;}`, `{"aB":"5"}`, "\x00\x08\x05"},
		{formatJSONSchema, `{"title":"n.R","type":"object"}`, `{"a":1.10}`, `{"a":1.10}`},
	} {
		id := i + 1
		topic := string(c.format)
		v2 := func(field, data string, status int, part string) {
			t.Helper()
			f.expect("POST /topics/"+topic, `{"records":[{"value":`+data+`}],`+field+`}`, status, part,
				sentAs(c.format))
		}
		v3 := func(fields string, status int, part string) {
			t.Helper()
			f.expect("POST /v3/clusters/c/topics/"+topic+"/records",
				`{"value":{`+fields+`"data":`+c.data+`}}`, status, part)
		}
		byID := fmt.Sprintf(`"value_schema_id":%d`, id)
		v3("", 422, "for data without a schema")
		v2(`"value_schema":"{"`, c.data, 422, "42205")
		v2(fmt.Sprintf(`"value_schema":%q`, c.schema), c.data, 200, byID)
		v2(byID, c.data, 200, byID)
		v2(byID, "7", 400, "does not fit")
		v2(`"value_schema_id":99`, c.data, 422, "42207")
		v3("", 200, `"type":"`+strings.ToUpper(topic))
		v3(`"schema_version":1,`, 200, fmt.Sprintf(`"schema_id":%d,"schema_version":1`, id))
		v3(`"subject":"other","schema_id":1,`, 422, "other")
		const strategy = `"subject_name_strategy":"TOPIC_RECORD_NAME",`
		v3(strategy+fmt.Sprintf(`"type":%q,"schema":%q,`, topic, c.schema), 200, topic+"-n.R")
		v3(strategy+fmt.Sprintf(`"schema_id":%d,`, id), 200, topic+"-n.R")

		want := string([]byte{0, 0, 0, 0, byte(id)}) + c.stored
		r := f.expectStored(topic, want, want, want, want, want, want)[0]
		text, err := newRecordDecoder(t.Context(), c.format, f.registry).appendPart(nil, r, decode.ValuePart)
		if err != nil || string(text) != c.data {
			t.Errorf("decoded %s (%v), want %s", text, err, c.data)
		}
	}
}

func TestUnquotedSchemaNamesItsField(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.expect("POST /topics/t", `{"value_schema":{"type":"int"},"records":[{"value":1}]}`, 400,
		"value_schema must be a string", sentAs(formatAvro))
}

func TestQuotedDecimalIsStoredExactlyOrRejected(t *testing.T) {
	t.Parallel()
	const (
		schema = `["null","long",{"type":"bytes","logicalType":"decimal","precision":18,"scale":2}]`
		prefix = "\x00\x00\x00\x00\x01\x04"
		exact  = prefix + "\x04\x04\xe2" // 12.50
	)
	for meaning, seven := range map[DecimalStrings]string{
		DecimalAuto: "", DecimalBytes: prefix + "\x027", DecimalNumbers: prefix + "\x04\x02\xbc",
	} {
		f := newFixture(t, Config{DecimalStrings: meaning})
		f.startRegistry()
		post := func(value string, status int, part string) {
			t.Helper()
			body := fmt.Sprintf(`{"value_schema":%q,"records":[{"value":%s}]}`, schema, value)
			f.expect("POST /topics/t", body, status, part, sentAs(formatAvro))
		}
		if meaning != DecimalAuto {
			post(`{"bytes":"7"}`, 200, "")
			f.expectStored("t", seven)
			continue
		}
		for _, value := range []string{`{"bytes":"12.50"}`, `"12.5"`, `{"bytes":12.5}`, `{"bytes":"\u0004â"}`} {
			post(value, 200, `"value_schema_id":1}`)
		}
		post(`{"bytes":"7"}`, 400, `ambiguous decimal \"7\": it means 0.55`)
		for _, value := range []string{`"12,50"`, `"+12.50"`, `"$12.50"`, `"012.50"`, `"1.5e3"`} {
			post(value, 400, "write it like 1234.50")
		}
		post(`"12.505"`, 400, "does not fit")
		f.expect("POST /v3/clusters/c/topics/t/records", `{"value":{"data":{"bytes":"12.50"}}}`, 200, `"offset":4`)
		f.expectStored("t", exact, exact, exact, exact, exact)
	}
}

func TestTextKeyBesideASchema(t *testing.T) {
	decoder := newRecordDecoder(t.Context(), formatAvro, nil)
	r := &kgo.Record{Key: []byte("ann"), Value: []byte("ann")}
	if text, err := decoder.appendPart(nil, r, decode.KeyPart); err != nil || string(text) != `"ann"` {
		t.Errorf("got the key %s, %v", text, err)
	}
	if text, err := decoder.appendPart(nil, r, decode.ValuePart); err == nil {
		t.Errorf("got the value %s", text)
	}
}
