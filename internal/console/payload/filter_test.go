package payload

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql/filter"
)

// The outcomes of a filter for a record.
const (
	yes     = "matches"
	no      = "does not match"
	unknown = "cannot be checked"
)

func mustParse(t interface{ Fatalf(string, ...any) }, text string) *filter.Filter {
	f, err := filter.Parse(text, time.Unix(1000, 0))
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return f
}

func outcome(f *filter.Filter, r *kgo.Record) string {
	matches, err := withSchema7().Message(r, Formats{}).Match(f)
	switch {
	case err != nil:
		return unknown
	case matches:
		return yes
	}
	return no
}

func withValue(value string) *kgo.Record { return &kgo.Record{Value: []byte(value)} }

func withKey(key string) *kgo.Record { return &kgo.Record{Key: []byte(key)} }

func withHeader(name string, values ...string) *kgo.Record {
	r := new(kgo.Record)
	for _, value := range values {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	return r
}

func TestConditions(t *testing.T) {
	r := withHeader("source", "app", "web")
	r.Value = []byte(`{"id":9007199254740993,"a b":{"c.d":["x \"y\""]},"city":"Berlin","total":10.50,"ok":true,` +
		`"zip":"01234","n":1234,"price":"10.50","none":null}`)
	r.Offset = 5
	r.Timestamp = time.Unix(990, 0)
	for want, filters := range map[string][]string{
		yes: {
			"berlin WEB", `"city":"Berlin"`, "key=null", "header.source=web", "value.id=9007199254740993",
			"value.id > 9007199254740992", "value.total=10.5", "value.total<=10.5", "value.city~ERL", "value.gone!=1",
			filter.Equals("value.a b.c.d.0", `x "y"`, true), "value.ok=true", "value.ok=True", "value.ok", "value.n~23",
			`value.zip="01234"`, "value.zip=01234", `value.n="1234"`, "value.price=10.5", "value.price>9",
			"value.none=null", "value.city>5 OR berlin", "city=Berlin", "value.n IN (1, 1234)", "_offset=5",
			"_timestamp > now() - interval '1 minute'", "upper(value.city) LIKE 'B%'", "value~berlin",
			"value.n / 4 > 308", "value.price * value.n = 12957", "value.total * 0.1 = 1.05",
			"value.price > '10'", "value.price::text < '9'",
		},
		no: {
			"berlin paris", "header.source!=web", "value.id=9007199254740992", "value.total<9", "value.city=berlin",
			"value.gone=1", "value.zip=1234", `value.zip="1234"`, `value.n="01234"`, "value.city=5", "value.n=x",
			"value.ok=t", "value.city>5 AND paris", "value.city~B_rlin", "value.id=1e999999999", `value.n="1234.4"`,
		},
		unknown: {
			"value.city>5", "NOT value.city>5", "value.n / 0 = 1", "value.city", "value.price > '9'",
			"value.zip > value.price",
		},
	} {
		for _, text := range filters {
			if got := outcome(mustParse(t, text), r); got != want {
				t.Errorf("%s: the record %s, but want: %s", text, got, want)
			}
		}
	}
}

func TestRecordsOfAllKinds(t *testing.T) {
	const long16 = "\x00\x00\x00\x00\x00\x00\x00\x10"
	const afterNine = "value.at>2026-11-01T09:00:00Z"
	for _, c := range []struct {
		name   string
		record *kgo.Record
		filter string
		want   string
	}{
		{"escapes of Python", withValue(`{"city": "Z\u00fcrich"}`), "ZÜRICH", yes},
		{"escapes of Go and PHP", withValue(`{"url":"a\/b\u0026c"}`), "a/b&c", yes},
		{"an escape as it is stored", withValue(`"Z\u00fcrich"`), `\u00fc`, yes},
		{"a surrogate pair", withValue(`"\ud83d\ude00"`), "😀", yes},
		{"JSON in JSON", withValue(`{"body":"{\"city\":\"Z\\u00fcrich\"}"}`), `"city":"Zürich"`, yes},
		{"JSON in a log line", withValue(`INFO got {"city":"Z\u00fcrich"}`), "zürich", yes},
		{"color codes", withValue("\x1b[31mERROR\x1b[0m payment failed"), `"error payment"`, yes},
		{"a log line without the text", withValue("\x1b[31mERROR\x1b[0m Z\xfcrich"), "payment", no},
		{"Latin-1", withValue("paid in Z\xfcrich"), "zürich", yes},
		{"JSON in Latin-1", withValue("{\"city\":\"Z\xfcrich\"}"), "value.city=Zürich", yes},
		{"a final sigma", withValue("ΟΔΟΣ"), "οδος", yes},
		{"logfmt", withValue("level=info"), "level=error", no},
		{"logfmt, negated", withValue("level=error"), "level!=error", unknown},
		{"text in binary data", withValue("\x00\x01payment\xff"), "payment", yes},
		{"binary data without the text", withValue("\x1f\x8b\x08\x00\x00"), "payment", unknown},
		{"an unknown schema", withValue("\x00\x00\x00\x00\x08\x02"), "payment", unknown},
		{"a field of an unknown schema", withValue("\x00\x00\x00\x00\x08\x02"), "value.a!=1", unknown},
		{"the key of an unknown schema", withValue("\x00\x00\x00\x00\x08\x02"), "key=1", no},
		{"truncated JSON", withValue(`{"a":1`), "value.a=1", unknown},
		{"a long key", withKey(long16), "key=16", yes},
		{"a long key is not its hex digits", withKey(long16), "key=10", no},
		{"a binary key is no number", withKey("\x10"), "key=10", unknown},
		{"a binary key as hex", withKey("\x10"), `key="10"`, yes},
		{"a key as it is written", withKey("1.10"), `key="1.1"`, no},
		{"a date", withValue("\x00\x00\x00\x00\x07\x02"), "value.day<1970-02-01", yes},
		{"a decimal", withValue(dateEnvelope), "value.price=10.5", yes},
		{"a decimal in the envelope", withValue(dateEnvelope), "value.payload.price=10.5", yes},
		{"NaN of Python", withValue(`{"city": "NaN", "t": NaN, "u": -Infinity}`), "value.city=NaN value.t=NaN", yes},
		{"NaN in a log line", withValue("[INFO] NaN"), "value.0=1", unknown},
		{"spaces of Python", withValue(`{"city": "Oslo", "n": 2}`), `"city":"Oslo","n":2`, yes},
		{"spaces in the filter", withValue(`{"city":"Oslo"}`), `'"city": "Oslo"'`, yes},
		{"logfmt with quotes", withValue(`level="error" status=503`), "level=error", yes},
		{"logfmt with a longer name", withValue(`sublevel="error"`), "level=error", no},
		{"logfmt with a longer value", withValue(`n="12"`), "n=1", no},
		{"logfmt with an order", withValue("level=error status=503"), "status>=500", unknown},
		{"logfmt without the name", withValue("level=error"), "status>=500", no},
		{"a dict of Python", withValue("{'city': 'Oslo'}"), "city=Oslo", yes},
		{"a path in truncated JSON", withValue(`{"a":{"b":1`), "a.b=1", unknown},
		{"a later time in another zone", withValue(`{"at":"2026-11-01T05:00:00-05:00"}`), afterNine, yes},
		{"an earlier time in another zone", withValue(`{"at":"2026-11-01 10:00:00+02:00"}`), afterNine, no},
		{"a fraction of a second", withValue(`{"at":"2026-11-01T09:00:00.5Z"}`), afterNine, yes},
		{"an integer key that is printable", withKey("abcd"), "key=1633837924", yes},
		{"a long key that is printable", withKey("ABCDEFGH"), "key!=4702394921427289928", no},
		{"a word as a key has no order", withKey("abcd"), "key>5", unknown},
		{"the envelope", withValue(dateEnvelope), "value.payload.day=1", yes},

		// From the bug reports of other consoles.
		{"kafbat/kafka-ui 1844", withValue(`{"name":"\u4E2D\u6587"}`), "中文", yes},
		{"provectus/kafka-ui 951", withValue(`{"container":{"id":"c1"}}`), "container.id=c1", yes},
		{"provectus/kafka-ui 4384", withHeader("trace", "some-value"), "some-value", yes},
		{"redpanda-data/console 303", withValue(`{"cn":"我爱你中国"}`), "value.cn~中国", yes},
		{"redpanda-data/console 912", withValue("\x81\xa3num\xd0\xfe"), "value.num<0", yes},
		{"redpanda-data/console 1034", withHeader("X-Id", "771b"), `headers["X-Id"] == "771b"`, yes},
		{"redpanda-data/console 1037", withHeader("meta", "\x81\xa1a\xcd\x12\x67"), "4711", yes},
		{"redpanda-data/console 2027", withKey("9007199254740993"), "key=9007199254740992", no},
		{"tchiotludo/akhq 691", withKey("k"), "value=null", yes},
		{"tchiotludo/akhq 691, empty", withValue(""), "value=null", no},
		{"provectus/kafka-ui 1709", withKey("\x00\x00\x00\x00\x00\x00\x12\x67"), "key=4711", yes},
		{"tchiotludo/akhq 1864", withKey("\x00\x00\x00\x00\x08\x00\x00\x00"), "key=134217728", yes},
		{"tchiotludo/akhq 1210", withKey("k"), "value.a=1 OR x", no},
	} {
		if got := outcome(mustParse(t, c.filter), c.record); got != c.want {
			t.Errorf("%s: with %s the record %s, but want: %s", c.name, c.filter, got, c.want)
		}
	}
}

func TestEachFieldFindsItsOwnRecord(t *testing.T) {
	for _, data := range []string{
		`{"a b":"x y","c.d":1.10,"e\"":null,"t":true,"f=":{},"é":[],"g":"null","h":1e300,"i":-0.0,"j":"",` +
			`"k":0.1234567890123456789012,"l":123456789012345678901234567890,"m":"\u001b\n","and":"a*","0":"1.0"}`,
		dateEnvelope,
		"\x84\xa1t\xd6\xff\x00\x00\x00\x01\xa1b\xc4\x01\xff\xa1f\xca\x3f\x8c\xcc\xcd" +
			"\xa1u\xcf\xff\xff\xff\xff\xff\xff\xff\xff",
	} {
		r := withValue(data)
		for _, field := range withSchema7().Message(r, Formats{}).Value.Tree().Children {
			text := field.Equals("value." + field.Name)
			if got := outcome(mustParse(t, text), r); got != yes {
				t.Errorf("%s: the record %s", text, got)
			}
		}
	}
	keys := []string{"", "a b", "7", "1.10", "true", "null", `"x"`, `{"a": 1.10}`, "\x10", "\x00\x00\x00\x07"}
	for _, key := range keys {
		text := withSchema7().Message(withKey(key), Formats{}).Key.Equals("key")
		if got := outcome(mustParse(t, text), withKey(key)); got != yes {
			t.Errorf("%s: the record with the key %q %s", text, key, got)
		}
	}
}

func TestMissingFields(t *testing.T) {
	f := mustParse(t, "value.a=2 AND value.b=1 AND value.c=1 AND value.null=1 AND header.h=1")
	outcome(f, withValue(`{"a":1,"b":1,"null":null}`))
	if got := f.Missing(); !slices.Equal(got, []string{"value.c", "header.h"}) {
		t.Errorf("got %v", got)
	}
}
