package iceberg

import (
	"crypto/md5" //nolint:gosec // not for security
	"encoding/base64"
	"encoding/hex"
	"reflect"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// A placeholder recognizes what change capture writes for a large value that an update has left unchanged.
type placeholder struct {
	text string
	// forms are the strings that stand for it: in text, in bytes without a schema, in an hstore and in a UUID.
	forms []string
}

func newPlaceholder(text string) placeholder {
	if digits, isHex := strings.CutPrefix(text, "hex:"); isHex {
		if decoded, err := hex.DecodeString(digits); err == nil {
			text = string(decoded)
		}
	}
	if text == "" {
		return placeholder{}
	}
	id := md5.Sum([]byte(text)) //nolint:gosec // a name-based UUID, as in Java
	id[6] = id[6]&0x0f | 0x30
	id[8] = id[8]&0x3f | 0x80
	return placeholder{text: text, forms: []string{
		text,
		base64.StdEncoding.EncodeToString([]byte(text)),
		hex.EncodeToString([]byte(text)),
		`{"` + text + `":"` + text + `"}`,
		cdc.FormatUUID(id),
	}}
}

func (p *placeholder) matches(value any) bool {
	if p.text == "" {
		return false
	}
	switch v := value.(type) {
	case string:
		return slices.Contains(p.forms, v)
	case []byte:
		return string(v) == p.text
	case connect.Map:
		return len(v) == 1 && keyName(v[0].Key) == p.text
	case []any:
		if len(v) == 1 && p.matches(v[0]) {
			return true
		}
		return len(v) == len(p.text) && slices.EqualFunc(v, []byte(p.text), func(item any, b byte) bool {
			n, isInteger := integerOf(item)
			return isInteger && n == int64(int8(b))
		})
	}
	return false
}

// fields returns the names of a row's fields that have the placeholder.
func (p *placeholder) fields(row any) (names []string) {
	eachField(row, func(name string, d datum) {
		if p.matches(d.value) {
			names = append(names, name)
		}
	})
	return names
}

const zeroUUID = "00000000-0000-0000-0000-000000000000"

// isFiller reports whether a value is one that change capture writes for a column that it lacks.
func isFiller(d datum) bool {
	switch v := d.value.(type) {
	case nil:
		return true
	case connect.Decimal:
		if v.Unscaled.Sign() == 0 {
			return true
		}
	case []byte, []any, connect.Map:
		if reflect.ValueOf(v).Len() == 0 {
			return true
		}
	}
	isDefault := d.schema != nil && reflect.DeepEqual(d.value, d.schema.Default)
	return isDefault || isEpochOrZeroUUID(d) || d.value == "{}" || reflect.ValueOf(d.value).IsZero()
}

// isEpochOrZeroUUID reports whether a value is what change capture makes of a default such as now().
func isEpochOrZeroUUID(d datum) bool {
	switch v := d.value.(type) {
	case time.Time:
		return v.UnixNano() == 0
	case string:
		return v == zeroUUID || strings.HasPrefix(v, "1970-01-01T00:00:00")
	}
	n, isInteger := integerOf(d.value)
	return isInteger && n == 0 && isDebeziumTime(schemaName(d.schema))
}
