package value

import (
	"slices"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/internal/data/sqlstate"
)

// This file has the two types whose values are text, but compare in another way: enums by the order of their
// labels, and char(n) without trailing spaces. Only the planner tells them from text.

const (
	enumName = "enum"
	charName = "bpchar"
	// labelEnd follows each label in Type.labels. A database's text cannot contain it.
	labelEnd = "\x00"
)

// EnumType returns the type of an enum. Without labels, that is text.
func EnumType(labels []string) Type {
	if len(labels) == 0 {
		return TypeText()
	}
	return Type{Kind: Text, Name: enumName, labels: strings.Join(labels, labelEnd) + labelEnd}
}

// CharType returns char(length), or that type without a length if the length is invalid.
func CharType(length int) Type {
	if length < 1 || length > maxVarchar {
		return Type{Kind: Text, Name: charName}
	}
	return Type{Kind: Text, Name: charName, Sized: true, Precision: length}
}

// IsEnum reports whether t is an enum.
func (t Type) IsEnum() bool { return t.Name == enumName }

// IsChar reports whether t is char, with or without a length.
func (t Type) IsChar() bool { return t.Name == charName }

// Labels returns the labels of an enum in their order.
func (t Type) Labels() []string {
	labels := strings.Split(t.labels, labelEnd)
	return labels[:len(labels)-1]
}

// Padded returns text with as many trailing spaces as make a length in characters. Longer text has none.
func Padded(s string, length int) string {
	s = strings.TrimRight(s, " ")
	return s + strings.Repeat(" ", max(length-utf8.RuneCountInString(s), 0))
}

// enumString returns the text of an enum's type, such as enum('new','paid').
func enumString(labels []string) string {
	quoted := make([]string, len(labels))
	for i, label := range labels {
		quoted[i] = "'" + strings.ReplaceAll(label, "'", "''") + "'"
	}
	return enumName + "(" + strings.Join(quoted, ",") + ")"
}

// parseEnum reads the result of enumString.
func parseEnum(text string) (Type, error) {
	var labels []string
	// The even parts lie outside quotes. An empty one is the middle of a doubled quote.
	parts := strings.Split(text, "'")
	for i := 1; i < len(parts); i += 2 {
		if parts[i-1] == "" && len(labels) > 0 {
			labels[len(labels)-1] += "'" + parts[i]
		} else {
			labels = append(labels, parts[i])
		}
	}
	if len(labels) == 0 || enumString(labels) != text {
		return Type{}, sqlstate.Errorf(sqlstate.InvalidParameterValue,
			"invalid type %.60q: expected labels in their order, as in enum('new', 'paid')", text)
	}
	return EnumType(labels), nil
}

// commonText is CommonType for two different types of text without modifiers. Two tables may show one enum before
// and after it got more labels.
func commonText(a, b Type) Type {
	if len(a.labels) < len(b.labels) {
		a, b = b, a
	}
	fewer := b.Labels()
	shared := slices.DeleteFunc(a.Labels(), func(label string) bool { return !slices.Contains(fewer, label) })
	if b.IsEnum() && slices.Equal(shared, fewer) {
		return a
	}
	return TypeText()
}
