package syntax

import (
	"slices"
	"strings"
)

// namedWindow is an entry of the WINDOW clause.
type namedWindow struct {
	name Name
	over *Over
}

// over reads the name or the definition of a window, after OVER.
func (p *parser) over() *Over {
	o := new(Over)
	if p.is("(") {
		o = p.windowDefinition()
	} else {
		o.base = p.name("a window in parentheses, or the name of one")
	}
	p.overs = append(p.overs, o)
	return o
}

func (p *parser) windowDefinition() *Over {
	o := new(Over)
	p.expect("(")
	if p.atName() && !p.is("partition") && !p.atFrame() {
		o.base = p.label()
	}
	if p.accept("partition", "by") {
		o.PartitionBy = list(p, p.expr)
	}
	o.OrderBy = p.orderBy()
	if p.atFrame() {
		o.Frame = p.frame()
	}
	p.expect(")")
	return o
}

func (p *parser) atFrame() bool { return p.is("rows") || p.is("range") || p.is("groups") }

func (p *parser) frame() *Frame {
	unit := p.next()
	f := &Frame{Range: unit.key == "range", Groups: unit.key == "groups", End: Bound{Kind: CurrentRow}}
	if p.accept("between") {
		f.Start = p.bound()
		p.expect("and")
		f.End = p.bound()
	} else {
		f.Start = p.bound()
	}
	if !p.accept("exclude", "no", "others") && p.is("exclude") {
		p.unsupported("a frame with EXCLUDE")
	}
	f.Span = p.since(unit.Start)

	switch {
	case f.Start.Kind == UnboundedFollowing:
		p.fail(f.Span, "a frame cannot start at UNBOUNDED FOLLOWING")
	case f.End.Kind == UnboundedPreceding:
		p.fail(f.Span, "a frame cannot end at UNBOUNDED PRECEDING")
	case f.Start.Kind > f.End.Kind:
		p.fail(f.Span, "this frame ends before it starts")
	}
	return f
}

func (p *parser) bound() Bound {
	switch {
	case p.accept("unbounded", "preceding"):
		return Bound{Kind: UnboundedPreceding}
	case p.accept("unbounded", "following"):
		return Bound{Kind: UnboundedFollowing}
	case p.accept("current", "row"):
		return Bound{Kind: CurrentRow}
	}
	b := Bound{Kind: Preceding, Offset: p.expr()}
	if p.accept("following") {
		b.Kind = Following
	} else if !p.accept("preceding") {
		p.unexpected("PRECEDING or FOLLOWING")
	}
	return b
}

// windowClause reads the entries of WINDOW. Each may refer to an earlier one.
func (p *parser) windowClause() (windows []namedWindow) {
	for more := true; more; more = p.accept(",") {
		w := namedWindow{name: p.name("the name of a window")}
		if findWindow(windows, w.name) != nil {
			p.fail(w.name.Span, "duplicate window %q", w.name.Text)
		}
		p.expect("as")
		w.over = p.windowDefinition()
		p.inherit(w.over, windows)
		windows = append(windows, w)
	}
	return windows
}

func findWindow(windows []namedWindow, name Name) *Over {
	i := slices.IndexFunc(windows, func(w namedWindow) bool {
		return w.name.Text == name.Text || !name.Quoted && strings.EqualFold(w.name.Text, name.Text)
	})
	if i < 0 {
		return nil
	}
	return windows[i].over
}

// resolveWindows completes the windows that were read since p.overs had the given length. That cannot happen
// earlier, because the WINDOW clause follows the select list.
func (p *parser) resolveWindows(since int, windows []namedWindow) {
	for _, o := range p.overs[since:] {
		p.inherit(o, windows)
	}
	p.overs = p.overs[:since]
}

// inherit adds the clauses of the window that o refers to.
func (p *parser) inherit(o *Over, windows []namedWindow) {
	name := o.base
	if name.Text == "" {
		return
	}
	base := findWindow(windows, name)
	switch {
	case base == nil:
		p.fail(name.Span, "unknown window %q: define it in a WINDOW clause", name.Text)
	case o.PartitionBy != nil:
		p.fail(name.Span, "cannot override the PARTITION BY of the window %q", name.Text)
	case o.OrderBy == nil && o.Frame == nil:
		*o = *base
	case base.Frame != nil:
		p.fail(name.Span, "cannot extend the window %q, because it has a frame", name.Text)
	case o.OrderBy != nil && base.OrderBy != nil:
		p.fail(name.Span, "cannot override the ORDER BY of the window %q", name.Text)
	default:
		o.PartitionBy = base.PartitionBy
		o.OrderBy = slices.Concat(base.OrderBy, o.OrderBy)
	}
}
