package decode

import (
	"crypto/md5" //nolint:gosec // Debezium derives a UUID with it; not for security
	"encoding/base64"

	"ottla.dev/ottla/internal/data/value"
)

// DefaultPlaceholder is the default of Debezium's unavailable.value.placeholder.
const DefaultPlaceholder = "__debezium_unavailable_value"

// IsUnavailable reports whether a decoded value is the placeholder that Debezium writes for a TOAST value that an
// update did not change. Its form depends on the type of the column.
func IsUnavailable(v value.Value, placeholder string) bool {
	switch v.Kind {
	case value.Text:
		return isPlaceholderText(v.S, placeholder)
	case value.Bytea:
		return v.S == placeholder
	case value.Object:
		return isPlaceholderMap(v, placeholder)
	case value.Array:
		return isPlaceholderArray(v, placeholder)
	default:
		return false
	}
}

// isPlaceholderText also recognizes what bytea and hstore are in JSON without a schema.
func isPlaceholderText(text, placeholder string) bool {
	const mapPunctuation = len(`{"":""}`)
	switch len(text) {
	case len(placeholder):
		return text == placeholder
	case base64.StdEncoding.EncodedLen(len(placeholder)):
		return text == base64.StdEncoding.EncodeToString([]byte(placeholder))
	case 2*len(placeholder) + mapPunctuation:
		return text == `{"`+placeholder+`":"`+placeholder+`"}`
	}
	return false
}

// isPlaceholderMap recognizes an hstore, which has the placeholder as its only key and value.
func isPlaceholderMap(v value.Value, placeholder string) bool {
	it := v.Items()
	return it.Next() && it.Name() == placeholder && it.Value().S == placeholder && !it.Next()
}

func isPlaceholderArray(v value.Value, placeholder string) bool {
	it := v.Items()
	if !it.Next() {
		return false
	}
	first := it.Value()
	switch {
	case first.Kind == value.Bigint:
		return isPlaceholderBytes(v, placeholder)
	case it.Next():
		return false
	}
	return IsUnavailable(first, placeholder) || first.S == placeholderUUID(placeholder)
}

// isPlaceholderBytes recognizes an array of integers, which has the signed bytes of the placeholder.
func isPlaceholderBytes(v value.Value, placeholder string) bool {
	it := v.Items()
	for i := range len(placeholder) {
		if !it.Next() || it.Value() != value.Int(int64(int8(placeholder[i]))) {
			return false
		}
	}
	return !it.Next()
}

// placeholderUUID returns the UUID of version 3 that Java's UUID.nameUUIDFromBytes derives.
func placeholderUUID(placeholder string) string {
	id := md5.Sum([]byte(placeholder)) //nolint:gosec // see the import
	id[6] = id[6]&0x0f | 0x30          // the version
	id[8] = id[8]&0x3f | 0x80          // the variant
	return formatUUID(id)
}
