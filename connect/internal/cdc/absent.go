package cdc

import (
	"regexp/syntax"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/repair"
)

// Absent implements repair.Source. Say a captured table is renamed: the database no longer lists it, but its topic
// remains and is out of date. Only its warning and the include list still show that the user wants it.
func (s verifySource) Absent(captured []repair.Table) map[string]string {
	settings := s.r.emitter.settings
	properties := settings.cfg.Original()
	accounted := strings.Split(strings.ReplaceAll(properties["signal.data.collection"], " ", ""), ",")
	for _, table := range captured {
		accounted = append(accounted, table.String())
	}
	absent := map[string]string{}
	add := func(name, reason string) {
		if !slices.Contains(accounted, name) && settings.Tables.Match(name) {
			accounted = append(accounted, name)
			absent[name] = reason
		}
	}
	for _, w := range s.r.emitter.Warnings.list {
		if w.Table != "" {
			add(w.id().String(), w.Message)
		}
	}
	for _, property := range []string{"table.include.list", "collection.include.list"} {
		for _, pattern := range checked(properties[property]) {
			parsed, err := syntax.Parse(pattern.String(), syntax.Perl)
			if err != nil || slices.ContainsFunc(accounted, pattern.MatchString) {
				continue
			}
			if name, isName := spelledName(parsed); isName {
				add(name, property+" names it, but the connector captures no such table; "+
					"if it was dropped or renamed, remove it from the list")
			}
		}
	}
	return absent
}

// spelledName returns the name of a pattern that stands for one table. Users seldom escape the dot in public.orders,
// so a single wildcard counts as a dot.
func spelledName(re *syntax.Regexp) (name string, isName bool) {
	switch re.Op {
	case syntax.OpLiteral:
		if re.Flags&syntax.FoldCase != 0 { // the parser has dropped the case
			return strings.ToLower(string(re.Rune)), true
		}
		return string(re.Rune), true
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return ".", true
	case syntax.OpBeginText, syntax.OpEndText, syntax.OpEmptyMatch:
		return "", true
	case syntax.OpConcat, syntax.OpCapture:
		for _, sub := range re.Sub {
			part, isName := spelledName(sub)
			if !isName {
				return "", false
			}
			name += part
		}
		return name, true
	}
	return "", false
}
