package decode

import (
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

// The parameters with which Debezium describes a string.
const (
	labelsParameter       = "allowed"
	sourceTypeParameter   = "__debezium.source.column.type"
	sourceLengthParameter = "__debezium.source.column.length"
)

// textType returns the type of a string without a conversion: an enum, a char(n) of PostgreSQL, or text.
func (s *Schema) textType() value.Type {
	switch {
	case s.Name == debeziumData+"Enum":
		return value.EnumType(splitLabels(s.Parameters[labelsParameter]))
	case strings.EqualFold(strings.TrimPrefix(s.Parameters[sourceTypeParameter], "_"), "bpchar"):
		length, _ := s.intParameter(sourceLengthParameter)
		return value.CharType(length)
	}
	return s.Type
}

// splitLabels splits a list at the commas that no backslash precedes.
func splitLabels(list string) (labels []string) {
	if list == "" {
		return nil
	}
	for part := range strings.SplitSeq(list, ",") {
		last := len(labels) - 1
		if last >= 0 && strings.HasSuffix(labels[last], `\`) {
			labels[last] = strings.TrimSuffix(labels[last], `\`) + "," + part
		} else {
			labels = append(labels, part)
		}
	}
	return labels
}
