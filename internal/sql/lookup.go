package sql

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/collation"
	"ottla.dev/ottla/internal/sql/function"
)

// This file lets SELECT * FROM orders WHERE id = 7 use a server's index instead of scanning the topic. It turns the
// conditions on a table's key into ranges of index keys.
//
// A lookup only narrows what the scan reads. The index returns the records that decide the rows of these keys, and may
// return more. The plan still decodes them, finds the latest rows and tests all conditions, so a range may be too wide,
// but never too narrow.
//
// An index key has an encoded value, called a part, for each key column. identityMark and the exact key of the row
// follow.

// Lookup says which keys a query needs of a view or table.
type Lookup struct {
	// Layout identifies how records are mapped to index keys. Lookups of a topic with the same layout can share an
	// index.
	Layout string
	Ranges []KeyRange
	// NewFiler returns a filer for one goroutine.
	NewFiler func() *Filer
}

// KeyRange is the keys of an index from From up to, but without, To.
type KeyRange struct{ From, To []byte }

const (
	// identityMark ends the parts of a key, and is also the encoding of NULL. afterParts sorts after the first byte of
	// every part.
	identityMark = 0x00
	afterParts   = 0xff

	// maxRanges limits the combinations of lists of values.
	maxRanges = 10_000
)

// appendPart appends the encoding of a value to an index key. Parts sort as their values do. A number is encoded as its
// nearest double, because a comparison may round either operand to that.
func appendPart(dst []byte, v value.Value) []byte {
	if v.IsNumber() {
		v = value.Float(v.Float())
	}
	return value.AppendSortKey(dst, v, false, true)
}

// prefixRange returns the range of the keys that start with a part.
func prefixRange(part []byte) KeyRange {
	return KeyRange{From: part, To: append(slices.Clip(part), afterParts)}
}

// isSingle reports whether r is a result of prefixRange.
func (r KeyRange) isSingle() bool {
	return len(r.To) == len(r.From)+1 && bytes.HasPrefix(r.To, r.From) && r.To[len(r.From)] == afterParts
}

// keyed is the key of the view or table that a scan reads.
type keyed struct {
	latest  *latest
	columns []*column // as the conditions on latest name them
	values  []*expr   // of the key columns, in terms of the scan
	names   []string
	// types come from the stored definition. column.typ cannot serve here, because it may later be set from a sample.
	types []value.Type
	// parts are the values by which the index is sorted: values, or their collation keys.
	parts  []*expr
	layout string // see Lookup.Layout
}

// noteKey lets the scan of a view or table use an index. n is the result of binder.table.
func (b *binder) noteKey(n node, t Table, s *scan) {
	l, ok := n.(*latest)
	// An index has only existing records, and a live query must go on reading the topic.
	if !ok || b.live {
		return
	}
	t, _ = b.current(t) // binder.table has made this call, and its result is cached
	k := &keyed{latest: l}
	outputs := l.input.(*project)
	add := func(name string, c *column) {
		k.names = append(k.names, name)
		k.columns = append(k.columns, c)
		k.values = append(k.values, ref(c, s.span).substitute(outputs.columns, outputs.exprs))
		k.types = append(k.types, c.typ)
		part := k.values[len(k.values)-1]
		if r := c.rule; r != nil && !t.View && !r.OnlyOrder && c.typ.Kind == value.Text && !c.typ.IsEnum() &&
			collation.New(r.Rule) != nil {
			part = b.collated(opCollationKey, r, part)
		}
		k.parts = append(k.parts, part)
	}
	for i, c := range l.viewKey {
		add(t.ViewKey[i], c)
	}
	// latest has the keys in the order of the table's columns, but ranges follow the order of the primary key.
	declared := slices.DeleteFunc(slices.Clone(t.Columns), func(c TableColumn) bool {
		return !slices.Contains(t.PrimaryKey, c.Name)
	})
	for _, name := range t.PrimaryKey {
		i := slices.IndexFunc(declared, func(c TableColumn) bool { return c.Name == name })
		add(name, l.keys[i].col)
	}
	if len(k.columns) > 0 && hasCheckableKey(t) {
		s.keyed = k
		k.layout = s.indexLayout()
	}
}

// lookup returns nil unless the conditions on the scan's rows limit the first column of their key.
func (s *scan) lookup(q *Query) *Lookup {
	k := s.keyed
	// A temporal join needs all versions of a row, which an index does not keep.
	if k == nil || k.latest.history {
		return nil
	}
	ranges, limited := k.ranges()
	if !limited {
		return nil
	}
	return &Lookup{
		Layout:   k.layout,
		Ranges:   ranges,
		NewFiler: func() *Filer { return newFiler(s, q) },
	}
}

func (s *scan) indexLayout() string {
	layout := fmt.Sprintf("%q %q", s.keyed.names, each(s.keyed.types, value.Type.String))
	if s.table == nil {
		return layout
	}
	format, _ := json.Marshal([]any{s.table, s.emptied}) // they have only text, numbers and booleans
	for _, part := range s.keyed.parts {
		if part.op == opCollationKey {
			layout += part.args[1].val.S
		}
	}
	return layout + string(format)
}

// ranges returns the index ranges that the conditions allow. For the key (a, b), a IN (1, 2) AND b > 5 gives two
// ranges. limited is false if the first column is not restricted.
func (k *keyed) ranges() (all []KeyRange, limited bool) {
	all = []KeyRange{prefixRange(nil)}
	for i, c := range k.columns {
		next, ok := k.rangesOf(i, c)
		// Keys are sorted by their first column first, so after an unrestricted column the later columns cannot narrow
		// a range.
		if !ok || len(all)*len(next) > maxRanges {
			break
		}
		limited = true
		var combined []KeyRange
		for _, prefix := range all {
			// The keys within a range of values are not sorted by the next column, so that cannot narrow them.
			if !prefix.isSingle() {
				combined = append(combined, prefix)
				continue
			}
			for _, r := range next {
				combined = append(combined, KeyRange{
					From: slices.Concat(prefix.From, r.From),
					To:   slices.Concat(prefix.From, r.To),
				})
			}
		}
		all = combined
	}
	return all, limited
}

// rangesOf is keyColumn.allOf for the key column c at an index.
func (k *keyed) rangesOf(i int, c *column) (ranges []KeyRange, limited bool) {
	if k.parts[i].op != opCollationKey {
		return keyColumn{c, k.types[i]}.allOf(k.latest.conds)
	}
	// The conditions and the index both have the collation key, which is treated as the column.
	key := &column{}
	return keyColumn{key, value.TypeBytea()}.allOf(replaceAll(k.latest.conds, func(e *expr) *expr {
		if e.op == opCollationKey && e.args[0].col == c && e.args[1].val == k.parts[i].args[1].val {
			return ref(key, e.span)
		}
		return nil
	}))
}

// keyColumn derives the ranges of one key column from conditions. Its methods return limited = false if the conditions
// allow any value. No ranges with limited = true means that no row matches.
type keyColumn struct {
	column *column
	stored value.Type
}

func (k keyColumn) allOf(conds []*expr) (ranges []KeyRange, limited bool) {
	for _, e := range conds {
		other, ok := k.where(e)
		switch {
		case !ok:
		case !limited:
			ranges = other
			limited = true
		// An intersection that would be too large is skipped, which only leaves the ranges wider.
		case len(ranges)*len(other) <= maxRanges:
			ranges = overlaps(ranges, other)
		}
	}
	return ranges, limited
}

func overlaps(a, b []KeyRange) (common []KeyRange) {
	for _, x := range a {
		for _, y := range b {
			r := x
			if bytes.Compare(y.From, r.From) > 0 {
				r.From = y.From
			}
			if bytes.Compare(y.To, r.To) < 0 {
				r.To = y.To
			}
			if bytes.Compare(r.From, r.To) < 0 {
				common = append(common, r)
			}
		}
	}
	return common
}

func (k keyColumn) where(e *expr) (ranges []KeyRange, limited bool) {
	isVariable := func(e *expr) bool { return e.op != opConst }
	switch e = asScalarEquality(e); {
	case e.op == "and":
		return k.allOf(e.args)
	case e.op == "or":
		return k.anyOf(e.args)
	case e.op == opConst: // as in $1 IS NULL OR id = $1
		return nil, !e.val.IsTrue()
	case len(e.args) < 2 || unconverted(e.args[0]).col != k.column || slices.ContainsFunc(e.args[1:], isVariable):
	case e.op == "in":
		for _, entry := range e.args[1:] {
			ranges = append(ranges, k.compared("=", entry.val)...)
		}
		return ranges, true
	case e.op == function.Quantified:
		return k.quantified(e)
	}
	op, v, ok := e.comparedWith(k.column)
	if !ok {
		return nil, false
	}
	return k.compared(op, v), true
}

func (k keyColumn) anyOf(conds []*expr) (ranges []KeyRange, limited bool) {
	for _, e := range conds {
		more, ok := k.where(e)
		if !ok {
			return nil, false
		}
		ranges = append(ranges, more...)
	}
	return ranges, true
}

// quantified handles = ANY of a constant array.
func (k keyColumn) quantified(e *expr) (ranges []KeyRange, limited bool) {
	array := e.args[1].val
	isAll := e.args[3].val.IsTrue()
	if array.Kind != value.Array || e.args[2].val.S != "=" || isAll {
		return nil, false
	}
	for it := array.Items(); it.Next(); {
		element := it.Value()
		if element.Kind == value.Array { // ANY looks into it
			return nil, false
		}
		ranges = append(ranges, k.compared("=", element)...)
	}
	return ranges, true
}

// compared returns the ranges of a comparison with a constant. Even for < and > they include the bound, because several
// large integers may share one double.
func (k keyColumn) compared(op string, constant value.Value) (ranges []KeyRange) {
	for _, v := range k.readings(constant) {
		r := prefixRange(appendPart(nil, v))
		// The first byte of a part is its class, and values of different classes are not comparable.
		class := r.From[0]
		switch op[0] {
		case '<':
			r.From = []byte{class}
		case '>':
			r.To = []byte{class + 1}
		}
		ranges = append(ranges, r)
	}
	if k.stored.Kind != value.Null || constant.IsNull() {
		return ranges
	}
	// An untyped key may spell the constant in countless ways, such as "5" and "5.0", or as a number for a time.
	wholeClass := func(class value.Kind) KeyRange { return KeyRange{[]byte{byte(class)}, []byte{byte(class) + 1}} }
	if constant.Class() != value.Text {
		ranges = append(ranges, wholeClass(value.Text))
	}
	switch constant.Class() {
	case value.Bigint:
		ranges = append(ranges, wholeClass(value.Boolean), wholeClass(value.Timestamp))
	case value.Boolean, value.Timestamp:
		ranges = append(ranges, wholeClass(value.Bigint))
	}
	return ranges
}

// readings returns the values that a constant may stand for. Text takes the kind of the value that it is compared
// with; see compiler.coerce.
func (k keyColumn) readings(constant value.Value) []value.Value {
	if constant.IsNull() {
		return nil
	}
	all := []value.Value{constant}
	if constant.Kind != value.Text || k.stored.Kind == value.Text {
		return all
	}
	// An untyped key may hold any kind, so id = '5' must find both the text and the number.
	for kind := value.Bigint; kind <= value.UUID; kind++ {
		if v, ok := value.Cast(constant, kind); ok {
			all = append(all, v)
		}
	}
	return all
}
