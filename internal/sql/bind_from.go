package sql

import (
	"cmp"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sql/value"
)

// maxOverlap limits the hopping windows that contain one row.
const maxOverlap = 10000

func (b *binder) from(t *syntax.Table, visible *with) (node, scope) {
	if t == nil || b.err != nil {
		return &single{}, nil
	}
	var n node
	var r relation
	switch t.Kind {
	case syntax.Join:
		return b.join(t, visible)
	case syntax.Unnest:
		return b.unnest(&single{}, nil, t)
	case syntax.Subquery:
		p := b.query(t.Query, visible)
		n = p.node
		r.outputs = p.outputs
	case syntax.Window:
		n, r = b.window(t, visible)
	default:
		n, r = b.topic(t.Name, visible)
	}
	r.name = cmp.Or(t.Alias.Text, r.name)
	r.outputs = b.rename(r.outputs, t.Columns)
	return n, scope{r}
}

func (b *binder) rename(outputs []output, names []syntax.Name) []output {
	for i, name := range names {
		if i >= len(outputs) || outputs[i].star {
			b.fail(name.Span, "column name %q has no column to rename", name.Text)
			break
		}
		outputs[i].name = name.Text
	}
	return outputs
}

// topic binds a name in FROM: a query in WITH if there is one, or else a view or declared table, or else a
// topic.
func (b *binder) topic(name syntax.Name, visible *with) (node, relation) {
	var queries []*with
	for w := visible; w != nil; w = w.outer {
		queries = append(queries, w)
	}
	if found := named(queries, name, func(w *with) string { return w.Name.Text }); len(found) > 0 {
		p := b.query(found[0].Query, found[0].outer)
		return p.node, relation{name: name.Text, outputs: b.rename(p.outputs, found[0].Columns)}
	}

	all, err := b.topics()
	var tables []Table
	if err == nil {
		tables, err = b.tables()
	}
	if b.err = cmp.Or(b.err, err); b.err != nil {
		return &single{}, relation{}
	}
	for _, t := range tables {
		if !slices.Contains(all, t.Name) && slices.Contains(all, t.Topic) {
			all = append(slices.Clip(all), t.Name) // Clip, because b.topics returns a shared slice
		}
	}
	found := b.topicNamed(name, all)
	if i := slices.IndexFunc(tables, func(t Table) bool { return t.Name == found }); i >= 0 {
		return b.table(tables[i], name)
	}
	s := newScan(b.base(name.Span), found)
	return s, relation{name: name.Text, scan: s, outputs: []output{{col: s.field(nil), star: true}}}
}

// topicNamed returns the one of all that a name means.
func (b *binder) topicNamed(name syntax.Name, all []string) string {
	switch found := named(all, name, func(topic string) string { return topic }); len(found) {
	case 0:
		b.fail(name.Span, "unknown topic %q: it does not exist, or you are not authorized to describe it%s",
			name.Text, suggest(name.Text, all))
	case 1:
		return found[0]
	default:
		b.fail(name.Span, "ambiguous topic %q: write one of %s", name.Text, strings.Join(found, ", "))
	}
	return ""
}

func (b *binder) join(t *syntax.Table, visible *with) (node, scope) {
	left, s := b.from(t.Left, visible)
	if t.Right.Kind == syntax.Unnest {
		u, s := b.unnest(left, s, t.Right)
		var on []*expr
		if t.On != nil {
			on = conjuncts(b.scalar(s, t.On, "ON"))
		}
		u.outer = t.KeepLeft
		if t.KeepRight || t.KeepLeft && len(on) > 0 {
			b.fail(t.Span, "this outer join with unnest is not supported; only LEFT JOIN unnest(…) ON true is")
		}
		return filtered(u, on), s
	}
	// The join takes its ID between its two inputs; join.side depends on that.
	j := &join{base: b.base(t.Span), outer: [2]bool{t.KeepLeft, t.KeepRight}}
	right, more := b.from(t.Right, visible)
	j.inputs = [2]node{left, right}
	s = b.extend(s, more, t.Right.Span)
	if t.On != nil {
		j.conds = conjuncts(b.scalar(s, t.On, "ON"))
	}
	return j, s
}

func (b *binder) extend(s, more scope, at syntax.Span) scope {
	for _, r := range more {
		if r.name != "" && slices.ContainsFunc(s, func(o relation) bool { return o.name == r.name }) {
			b.fail(at, "table name %q is used twice; give each table its own alias", r.name)
		}
	}
	return slices.Concat(s, more)
}

// unnest names the element by the alias or, if there is a column name too, by that.
func (b *binder) unnest(input node, s scope, t *syntax.Table) (*unnest, scope) {
	u := &unnest{base: b.base(t.Span), input: input, array: asJSON(b.scalar(s, t.Args[0], "unnest"))}
	u.element = u.newColumn()
	r := relation{outputs: b.rename([]output{{name: cmp.Or(t.Alias.Text, "unnest"), col: u.element}}, t.Columns)}
	if len(t.Columns) > 0 {
		r.name = t.Alias.Text
	}
	return u, b.extend(s, scope{r}, t.Span)
}

func (b *binder) window(t *syntax.Table, visible *with) (node, relation) {
	input, s := b.from(t.Left, visible)
	kind := strings.ToUpper(t.Name.Text)
	usage := map[string]string{"TUMBLE": "size", "HOP": "slide, size", "SESSION": "gap, key…"}[kind]
	lengths := 1
	if kind == "HOP" {
		lengths = 2
	}
	if len(s) != 1 || len(t.Args) < 1+lengths || len(t.Args) > 1+lengths && kind != "SESSION" {
		b.fail(t.Name.Span, "wrong arguments of %s: expected %s(table, time, %s)", t.Name.Text, kind, usage)
		return input, relation{}
	}

	w := &window{base: b.base(t.Span), input: input, session: kind == "SESSION", time: b.scalar(s, t.Args[0], kind)}
	w.slide = b.length(t.Args[1])
	w.size = b.length(t.Args[lengths])
	if w.size/w.slide > maxOverlap {
		b.fail(t.Args[1].Span, "slide too short: a row would be in %d windows; the limit is %d",
			w.size/w.slide, maxOverlap)
	}
	for _, e := range t.Args[1+lengths:] {
		w.keys = append(w.keys, b.scalar(s, e, kind))
	}
	w.begin = w.newColumn()
	w.end = w.newColumn()

	r := s[0]
	// The bounds of this window replace those of a window below it.
	r.outputs = slices.DeleteFunc(r.outputs, func(o output) bool {
		return o.name == "window_start" || o.name == "window_end"
	})
	r.outputs = append(r.outputs, output{name: "window_start", col: w.begin}, output{name: "window_end", col: w.end})
	return w, r
}

// length returns the milliseconds of a window's size, slide or gap.
func (b *binder) length(e *syntax.Expr) int64 {
	if e.Kind != syntax.Column {
		v := b.scalar(nil, e, "a window's length").val
		if v, ok := value.Cast(v, value.Interval); ok && v.N > 0 {
			return v.N
		}
	}
	b.fail(e.Span, "invalid window length %s: expected a positive interval, such as INTERVAL '1 minute'",
		excerpt(b.source, e.Span))
	return 1 // not 0, because the caller divides by it
}
