package decode

import (
	"encoding/base64"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/value"
)

// MongoDB's documents are Extended JSON, which has {"$numberLong":"7"} for an int64, and a bare NaN.

// QuoteNotFinite makes strings of the bare NaNs and infinities of a plain payload, and reports whether it had any. It
// searches the whole text, so a reader calls it only after it has found the JSON invalid.
func (p *Payload) QuoteNotFinite() bool {
	if p.Format != Plain {
		return false
	}
	text := change.QuoteNotFinite(p.Text)
	if len(text) == len(p.Text) || !isJSONObject(text) {
		return false
	}
	p.Text = text
	return true
}

// FromExtendedJSON returns the scalar that an object of MongoDB's Extended JSON stands for, or else v.
func FromExtendedJSON(v value.Value) value.Value {
	if v.Kind != value.Object {
		return v
	}
	it := v.Items()
	if !it.Next() {
		return v
	}
	inner := it.Value()
	switch it.Name() {
	case "$oid", "$uuid", "$numberDecimal", "$numberDouble":
		return inner
	case "$numberLong", "$numberInt":
		if n, ok := value.Cast(inner, value.Bigint); ok {
			return n
		}
	case "$date":
		if inner = FromExtendedJSON(inner); inner.Kind == value.Bigint && value.ValidTime(inner.N) {
			return value.Time(inner.N)
		} else if inner.Kind == value.Text {
			return inner
		}
	case "$binary":
		if inner.Kind == value.Object {
			inner, _ = inner.Member("base64", true)
		}
		if data, err := base64.StdEncoding.DecodeString(inner.S); err == nil {
			return value.Binary(string(data))
		}
	}
	return v
}
