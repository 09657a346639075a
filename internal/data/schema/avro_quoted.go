package schema

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/avro"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/twos"
)

// In Avro's JSON, a decimal is a string with the bytes of its unscaled value, so "12.50" means 2112952865.76 at the
// scale 2. A person means 12.50, and so does `ottla consume`. This file tells the two readings apart.

// ErrAmbiguousDecimal is the error for a string that may well be either, such as "7", which is 0.55 in Avro's JSON.
var ErrAmbiguousDecimal = errors.New("ambiguous decimal")

// minCertainLength is the length from which the bytes of a decimal spell a number with a point too rarely to matter:
// fewer than one value in a million does.
const minCertainLength = 4

var (
	// quotedNumber matches a text that may have a string for which isPlainNumber or isFormattedNumber is true.
	quotedNumber = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`"([-+ $€£¥.]{0,2}[0-9][-+0-9.,' eE€%]*)?"`)
	})
	// formattedNumber matches such as "12,50", "+12.50", "$12.50" and "1.5e3".
	formattedNumber = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[-+ $€£¥.]{0,2}[0-9][0-9.,' ]*([eE][-+]?[0-9]+)?[ €%]{0,2}$`)
	})
)

func isPlainNumber(text string) bool {
	return strings.Trim(text, "-.0123456789") == "" && json.Valid([]byte(text))
}

// isFormattedNumber also accepts the empty string, which would be stored as zero.
func isFormattedNumber(text string) bool {
	return text == "" || !isPlainNumber(text) && formattedNumber().MatchString(text)
}

// A decimalReading collects what coerce finds in the strings of one value's decimals.
type decimalReading struct {
	numbers   bool  // a string is certain to be a number
	ambiguous error // about the first string that may be a number or bytes
	formatted error // about the first string that is a number in another notation
}

// coerceDecimal returns the number in the string of a decimal, or else the string.
func (s *avroSchema) coerceDecimal(n *avro.SchemaNode, text string) any {
	r := s.reading
	if isFormattedNumber(text) && r.formatted == nil {
		r.formatted = fmt.Errorf("%w %.40q: write it like 1234.50, without other signs", ErrAmbiguousDecimal, text)
	}
	if !isPlainNumber(text) {
		return text
	}
	fitsAsBytes := (n.Type != "fixed" || len(text) == n.Size) && len(text) <= n.Precision &&
		twos.Decode([]byte(text)).CmpAbs(exact.Pow10(n.Precision)) < 0
	if !fitsAsBytes || len(text) >= minCertainLength && strings.Contains(text, ".") {
		r.numbers = true
	} else if r.ambiguous == nil {
		r.ambiguous = fmt.Errorf("%w %.40q: it means %s in Avro's JSON, where a string has a decimal's bytes; "+
			"for the number %[2]s, omit the quotes", ErrAmbiguousDecimal, text, appendDecimal(nil, text, n.Scale))
	}
	return json.Number(text)
}

// coerceBare converts the decimals in a value that does not name its branch of a union. It assumes the branch that the
// library would choose: the first that has the value's form.
func (s *avroSchema) coerceBare(union *avro.SchemaNode, v any) any {
	for i := range union.Branches {
		b := s.resolve(&union.Branches[i])
		var fits bool
		switch v := v.(type) {
		case string:
			fits = b.Type == "string" || b.Type == "bytes" || b.Type == "fixed" && (isDecimal(b) || b.Size == len(v))
		case []any:
			fits = b.Type == "array"
		case map[string]any:
			fits = b.Type == "map" || b.Type == "record" && hasFields(b, v)
		}
		if fits {
			decimalsOnly := *s
			decimalsOnly.keepsTypes = true
			return decimalsOnly.coerce(b, v)
		}
	}
	return v
}

func hasFields(record *avro.SchemaNode, object map[string]any) bool {
	for name := range object {
		if !slices.ContainsFunc(record.Fields, func(f avro.SchemaField) bool { return f.Name == name }) {
			return false
		}
	}
	return true
}

// fromEitherJSON returns the function for Registered.FromEither, given the text of the schema.
func (s *avroSchema) fromEitherJSON(schema []byte) func([]byte) ([]byte, error) {
	hasDecimals := bytes.Contains(schema, []byte(`"decimal"`))
	return func(text []byte) ([]byte, error) {
		if hasDecimals && quotedNumber().Match(text) {
			probe := *s
			probe.reading = &decimalReading{}
			tree, _ := parse(text) // the conversion reports invalid JSON
			probe.coerce(s.root, tree)
			switch r := probe.reading; {
			case r.numbers || r.formatted != nil: // the sender does not write Avro's JSON
				return s.fromJSON(text)
			case r.ambiguous != nil:
				return nil, r.ambiguous
			}
		}
		data, err := s.fromStandardJSON(text)
		if err != nil && s.root.Type != "string" && s.root.Type != "bytes" { // fromJSON takes any text for these
			return s.fromJSON(text)
		}
		return data, err
	}
}
