// Package rawjson works on the text of JSON, for code that needs exact bytes or more speed than encoding/json has.
// The package is pure.
//
// AppendString writes a string in a Dialect. JSON allows several escapes for a character, and the choice matters: the
// bytes of a key decide its partition, and those of a schema its ID.
package rawjson

import "unsafe"

// View returns bytes as text without a copy. They must not change while the text, or a part of it, is in use.
func View(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) } //nolint:gosec // see above
