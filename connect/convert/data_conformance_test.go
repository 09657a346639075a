package convert

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/big"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/datatest"
)

func TestDecimalBytesConform(t *testing.T) {
	datatest.EncodesIntegers(t, 0, func(n *big.Int) (b []byte) {
		text, err := AppendJSON(nil, connect.DecimalSchema(2), connect.Decimal{Unscaled: n, Scale: 2})
		if err := cmp.Or(err, json.Unmarshal(text, &b)); err != nil {
			t.Fatal(err)
		}
		return b
	})
}

func TestJSONStringsConform(t *testing.T) {
	datatest.QuotesStrings(t, datatest.Jackson, func(s string) string {
		return string(AppendJSONString(nil, s))
	})
}

func TestJSONReaderConforms(t *testing.T) {
	jackson := datatest.Syntax{MaxDepth: 1000, LeadingZeros: true, OnlyUTF8: true}
	datatest.ValidatesJSON(t, jackson, func(text string) bool {
		r := reader{data: []byte(text)}
		_, err := r.raw()
		r.peek()
		return err == nil && r.pos == len(text)
	})
	datatest.ReadsStrings(t, func(quoted string) string {
		v, _ := ParseJSON([]byte(quoted))
		return fmt.Sprint(v)
	})
}

func TestAnInvalidTokenIsReportedWithItsPosition(t *testing.T) {
	for text, want := range map[string]string{
		`["a\x"]`:                             "expected a valid escape at byte 3",
		"[\"a\n\"]":                           "expected an escape for the control character at byte 3",
		"[\"a\xffb\"]":                        "expected valid UTF-8 in the string that ends at byte 5",
		`["abc`:                               "expected a closing quote, but the text ends after 5 bytes",
		`{a:1}`:                               "expected a string at byte 1",
		`[1.e3]`:                              "expected a value at byte 1",
		"[" + strings.Repeat("0", 1001) + "]": "number at byte 1 is longer than the limit of 1000 characters",
	} {
		if _, err := ParseJSON([]byte(text)); err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%.20q: got %v, want %s", text, err, want)
		}
	}
}
