package transform

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"ottla.dev/ottla/connect/internal/cache"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/text/human"
)

// lookalikes finds the field that a name to hide probably means: the same name at another depth, or a name that differs
// by case, separators or a typing error.
type lookalikes struct {
	listed []string // these fields are hidden, so no other name means them
	// inLongerNames means that phone also resembles phone_number. A list of fields to remove often has short names such
	// as id, which would resemble too many.
	inLongerNames bool
	judged        cache.Cache[[2]string, bool] // by name and path
}

// find describes a field of value that resembles name, or returns "".
func (l *lookalikes) find(name string, value any, isEvent bool) string {
	if !isEvent {
		return l.findBelow(name, value, "")
	}
	name = strings.TrimPrefix(name, "after.")
	values := cdc.Values{}
	for c, member, ok := values.Next(values.Items(value)); ok; c, member, ok = values.Next(c) {
		// The other members describe the event, except for MongoDB's list of updated fields.
		if member != "before" && member != "after" && member != "updateDescription" {
			continue
		}
		if other := l.findBelow(name, values.Item(c), ""); other != "" {
			return other
		}
	}
	return ""
}

func (l *lookalikes) findBelow(name string, value any, parent string) string {
	if text, isText := value.(string); isText && strings.HasPrefix(text, "{") &&
		strings.Contains(text, `"`+name[strings.LastIndexByte(name, '.')+1:]+`"`) {
		return "JSON text with that name, in which the transform cannot hide it"
	}
	values := cdc.Values{}
	for c, member, ok := values.Next(values.Items(value)); ok; c, member, ok = values.Next(c) {
		path := parent // the elements of an array have no names
		if member != "" {
			path = strings.TrimPrefix(parent+"."+member, ".")
			if l.isListed(path) {
				continue
			}
			if l.resembles(name, path) {
				return fmt.Sprintf("the field %.200q", path)
			}
		}
		if other := l.findBelow(name, values.Item(c), path); other != "" {
			return other
		}
	}
	return ""
}

func (l *lookalikes) isListed(path string) bool {
	return slices.ContainsFunc(l.listed, func(name string) bool { return strings.TrimPrefix(name, "after.") == path })
}

// resembles compares a name with each end of a path: with a.b.c, b.c and c.
func (l *lookalikes) resembles(name, path string) bool {
	key := [2]string{name, path}
	similar, known := l.judged.Entries[key]
	if known {
		return similar
	}
	for end, more := path, true; more && !similar; _, end, more = strings.Cut(end, ".") {
		similar = l.areSimilar(plainName(name), plainName(end))
	}
	l.judged.Put(key, similar, len(name)+len(path))
	return similar
}

func (l *lookalikes) areSimilar(name, field string) bool {
	const (
		shortest = 3 // nearly all shorter names are one edit apart
		longName = 8
	)
	if name == field || len(name) < shortest {
		return name == field
	}
	// Numbered fields, such as line1 and line2, are distinct.
	if strings.TrimRightFunc(name, unicode.IsDigit) == strings.TrimRightFunc(field, unicode.IsDigit) {
		return false
	}
	edits := 1
	if len(name) >= longName {
		edits = 2
	}
	isPart := l.inLongerNames && (strings.HasPrefix(field, name) || strings.HasSuffix(field, name))
	return isPart || human.EditDistance(name, field, edits) <= edits
}

// plainName returns the letters and digits of a name, in lower case.
func plainName(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, name)
}
