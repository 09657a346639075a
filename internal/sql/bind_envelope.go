package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/sql/syntax"
)

// The fields of a record in Connect's envelope are those of its payload, so `payload` and `schema` are not members of
// *. Only the scan can read them. This file carries them through the steps that make a new column of *.

// envelopeReader returns a member of the envelope of the record that a column has.
type envelopeReader func(name syntax.Name, at syntax.Span) *expr

func isEnvelopeMember(name syntax.Name) bool {
	text := name.Text
	if !name.Quoted {
		text = strings.ToLower(text)
	}
	return text == "payload" || text == "schema"
}

// passEnvelopes lets the columns of * in a union read envelopes.
func (b *binder) passEnvelopes(u *union, outputs []output) {
	for k, o := range outputs {
		if !o.star {
			continue
		}
		o.col.envelope = func(name syntax.Name, at syntax.Span) *expr {
			members := each(u.exprs, func(part []*expr) *expr { return b.member(part[k], name, at) })
			return ref(u.columnOf(func(input int) *expr { return members[input] }), at)
		}
	}
}

// distinctRows makes a grouping one by a select list, which may have *. A member of an envelope that the query
// reads later becomes a further key.
func (b *binder) distinctRows(g *aggregate, list items) {
	g.stars = list.stars()
	for k, it := range list {
		if !it.star {
			continue
		}
		g.columns[k].envelope = func(name syntax.Name, at syntax.Span) *expr {
			key := b.member(g.keys[k], name, at)
			i := slices.IndexFunc(g.keys, key.equal)
			if i < 0 {
				i = len(g.keys)
				g.keys = append(g.keys, key)
				g.columns = slices.Insert(g.columns, i, g.columnFor(key))
			}
			return ref(g.columns[i], at)
		}
	}
}
