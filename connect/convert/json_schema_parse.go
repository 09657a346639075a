package convert

import "ottla.dev/ottla/connect"

// ParseJSONSchema is the reverse of [AppendJSONSchema].
func ParseJSONSchema(text []byte) (*connect.Schema, error) { return parseSchema(text, true, 0) }
