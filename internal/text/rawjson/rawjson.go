// Package rawjson works on the text of JSON, for code that needs exact bytes or more speed than encoding/json has.
// The package is pure.
//
// AppendString writes a string in a Dialect. JSON allows several escapes for a character, and the choice matters: the
// bytes of a key decide its partition, and those of a schema its ID.
//
// The scanner validates text without building values: Items and Validate for whole values, a Selector for some members
// of many objects, and the Skip functions for single tokens. If a parameter named typed is set, it also accepts the two
// literals of SQL's typed JSON: @ and a number, and @, a letter and a string.
//
// Three decoders take their tokens from here, but match brackets and commas themselves, because a second pass would
// slow them down: streams' decoder of structs, SQL's shortcut for flat rows, and Connect's JSON converter. The
// converter also keeps Jackson's limit of 1,000 levels instead of MaxDepth, since it must read what Kafka's writes.
//
// To run the main tests of this package:
//
//	go test ./internal/text/rawjson ./connect/convert ./internal/data/decode
package rawjson

import "unsafe"

// View returns bytes as text without a copy. They must not change while the text, or a part of it, is in use.
func View(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) } //nolint:gosec // see above
