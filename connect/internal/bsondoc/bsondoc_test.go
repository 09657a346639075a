package bsondoc

import (
	"bytes"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
)

func marshal(t *testing.T, text string) bson.Raw {
	t.Helper()
	doc, err := Parse(text)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	raw, err := bson.Marshal(doc)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

// The tests of package mongodb compare more values with the Java driver.
func TestFormats(t *testing.T) {
	doc := marshal(t,
		`{l: NumberLong(1) d: 1e7, at: new Date(1500), b: BinData(128, 'AQ=='), r: /a\/b/i, s: 'é\u0301😀\n'}`)
	const text = `"s": "é\u0301\ud83d\ude00\n"}`
	for format, want := range map[Format]string{
		{
			Mode:           Strict,
			Compact:        true,
			SignedExponent: true,
		}: `{"l": {"$numberLong": "1"},"d": 1.0E+7,"at": {"$date": 1500},` +
			`"b": {"$binary": "AQ==","$type": "80"},"r": {"$regex": "a\\/b","$options": "i"},` + text,
		{Mode: Simplified}: `{"l": 1, "d": 1.0E7, "at": "1970-01-01T00:00:01.5Z", "b": "AQ==", ` +
			`"r": {"$regularExpression": {"pattern": "a\\/b", "options": "i"}}, ` + text,
	} {
		if got := format.Document(doc); got != want {
			t.Errorf("%+v:\ngot  %s\nwant %s", format, got, want)
		}
	}
}

func TestRoundTrip(t *testing.T) {
	doc := marshal(t, `{a: [1, NumberLong(2), 2.5, -Infinity, null, true, [], {}, "\"\\\u0000😀"], t: Timestamp(4294967295, 1),
		o: ObjectId("596e275826f08b2730779e1f"), d: NumberDecimal("1.50"), at: new Date(-1), r: /x/im, low: MinKey,
		u: UUID("00112233-4455-6677-8899-aabbccddeeff"), c: {$code: "f", $scope: {x: 1}}, s: {$symbol: "s"}, q: {$gt: 1}}`)
	for _, mode := range []Mode{Strict, Extended} {
		if text := (Format{Mode: mode}).Document(doc); !bytes.Equal(marshal(t, text), doc) {
			t.Errorf("%s is not the same document", text)
		}
	}
}

func TestInvalidJSON(t *testing.T) {
	for _, text := range []string{
		"", "[]", "{", "{a}", "{a: }", "{a: 1} x", `{a: "\q"}`, `{a: "\u12`, "{a: 'x", "{a: /x", "{a: secret}",
		"{a: 99999999999999999999}", `{a: {$oid: "secret"}}`, "{a: ObjectId()}", "{a: " + strings.Repeat("[", 1000),
	} {
		if _, err := Parse(text); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.40s: got the error %v, want one without the text", text, err)
		}
	}
}
