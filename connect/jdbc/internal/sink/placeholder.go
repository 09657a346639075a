package sink

import (
	"crypto/md5" //nolint:gosec // not for security
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
)

// placeholderTest returns a function that recognizes the value with which change capture replaces
// an unchanged TOAST value of this type, or nil if there is none.
func placeholderTest(schema *connect.Schema, placeholder string) func(any) bool {
	if digits, ok := strings.CutPrefix(placeholder, "hex:"); ok {
		if b, err := hex.DecodeString(digits); err == nil {
			placeholder = string(b)
		}
	}
	if placeholder == "" {
		return nil
	}
	switch schema.Type {
	case connect.TypeString:
		// An hstore in JSON is an object with the placeholder as its key and value.
		object := `{"` + placeholder + `":"` + placeholder + `"}`
		uuid := nameUUID(placeholder)
		return func(v any) bool {
			text, _ := v.(string)
			return text == placeholder || text == object || text == uuid
		}
	case connect.TypeBytes:
		return func(v any) bool {
			b, _ := v.([]byte)
			return string(b) == placeholder
		}
	case connect.TypeMap:
		return func(v any) bool {
			m, _ := v.(connect.Map)
			return len(m) == 1 && m[0].Key == any(placeholder)
		}
	case connect.TypeArray:
		element := placeholderTest(schema.Value, placeholder)
		return func(v any) bool {
			items, _ := v.([]any)
			if element != nil {
				return len(items) == 1 && element(items[0])
			}
			return slices.EqualFunc(items, []byte(placeholder), func(item any, b byte) bool { // one number for each byte
				n, ok := integer(item)
				return ok && n == int64(int8(b))
			})
		}
	}
	return nil
}

// nameUUID returns the version 3 UUID of a name, which is the placeholder in an array of UUIDs.
func nameUUID(name string) string {
	id := md5.Sum([]byte(name)) //nolint:gosec // not for security
	id[6] = id[6]&0x0f | 0x30
	id[8] = id[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}
