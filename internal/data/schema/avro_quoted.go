package schema

import (
	"bytes"
	"fmt"
	"regexp"
	"sync"

	"github.com/twmb/avro"
)

// In Avro's JSON, a decimal is a string with the bytes of its unscaled value. So "12.5" means 8253722.13 at the scale 2,
// which its sender hardly ever intends. The value is valid, and a correct encoder can produce it, so it is no error.

// minQuotedDecimal is the length from which a number in quotes is suspect. Correct encoders often produce shorter ones:
// "7" is 0.55, and "12" is 125.94.
const minQuotedDecimal = 3

var quotedNumber = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(fmt.Sprintf(`"[-.0-9]{%d,}"`, minQuotedDecimal))
})

// quotedDecimals returns the function for Registered.Doubt, or nil if the text of the schema has no decimal.
func (s *avroSchema) quotedDecimals(schema []byte) func([]byte) string {
	if !bytes.Contains(schema, []byte(`"decimal"`)) {
		return nil
	}
	return func(data []byte) (doubt string) {
		if !quotedNumber().Match(data) {
			return ""
		}
		probe := *s
		probe.onQuotedDecimal = func(n *avro.SchemaNode, text string) {
			const maxQuoted = 40
			if len(text) >= minQuotedDecimal && len(text) <= maxQuoted {
				doubt = fmt.Sprintf("the decimal %q means %s, because a string has a decimal's bytes in Avro's JSON; "+
					"for the number %[1]s, omit the quotes", text, appendDecimal(nil, text, n.Scale))
			}
		}
		tree, _ := parse(data) // FromStandard reports invalid JSON
		probe.coerce(s.root, tree)
		return doubt
	}
}
