package cdc

import (
	"regexp/syntax"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/repair"
)

// Absent implements repair.Source. It returns the tables that the user expects to be captured but that are not, each
// with a reason.
//
// Say a captured table is renamed. The database no longer lists it, so a verification of all tables would pass over its
// outdated topic and report success. Only its topic, its warning and the include list show that the user wants it.
func (s verifySource) Absent(captured []repair.Table) map[string]string {
	settings := s.r.emitter.settings
	properties := settings.cfg.Original()
	// Signaling tables may be in the include list, but are not verified.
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
	for _, t := range s.r.endedStatus() {
		add(t.Table, t.String())
	}
	// The database is ahead of the stream, which may not have reached the end of a table yet.
	for topic, id := range s.r.ended.tables {
		if _, exists := s.r.state.Topics.IDs[topic]; exists && s.r.ended.topics[topic].Cause == "" {
			add(id.String(), "it was dropped or renamed, or its changes are no longer sent; see `ottla connect status`")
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
			// A pattern such as public.log_.* may legitimately match nothing, so only plain names are reported.
			if name, isName := spelledName(parsed); isName {
				add(name, property+" names it, but the connector captures no such table; "+
					"if it was dropped or renamed, remove it from the list")
			}
		}
	}
	return absent
}

// spelledName returns the table name that a pattern spells out, if the pattern is a plain name. Users seldom escape the
// dot in public.orders, so a single wildcard counts as a dot.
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
