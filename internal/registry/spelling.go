package registry

import (
	"encoding/json"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/schema/format"
)

// One ID can have several texts. Karapace writes a schema with sorted keys, or prints its .proto text again, and gives
// it the ID of an equal schema that Confluent's registry has written in the client's order.

// sameSchema reports whether two contents in the context of a subject may share an ID. It parses them only if they
// resemble each other, and differ in more than their layout.
func (s *state) sameSchema(subject string, a, b content) bool {
	if a.Schema == b.Schema || sameButForLayout(a, b) {
		return true
	}
	if outlineOf(subject, a) != outlineOf(subject, b) {
		return false
	}
	parsedA, _, errA := s.parse(subject, a)
	parsedB, _, errB := s.parse(subject, b)
	return errA == nil && errB == nil && fingerprintOf(a, parsedA).normalized == fingerprintOf(b, parsedB).normalized
}

// sameButForLayout ignores white space and the order of JSON members. It also works for invalid schemas.
func sameButForLayout(a, b content) bool {
	return a.Type == b.Type && slices.Equal(a.References, b.References) &&
		withoutLayout(a.Schema) == withoutLayout(b.Schema)
}

func withoutLayout(text string) string {
	if json.Valid([]byte(text)) {
		sorted, _ := format.Outline(format.TypeJSON, text)
		return sorted
	}
	return strings.Join(strings.Fields(text), " ")
}
