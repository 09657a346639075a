package sink

import (
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
)

// A route is what the sink derives from the names in the source block of a change event. Consecutive events of a topic
// nearly always have the same names, so a route is derived once for all of them.
type route struct {
	block  *connect.Struct // of the first of these events; nil for records that have none
	names  []int           // the fields of block on which the route depends
	format string          // as in shapeID
	err    error           // why there is no format
}

func (s *sink) newRoute(block *connect.Struct) *route {
	r := &route{block: block}
	if s.namesBySource() {
		r.format, r.err = expandSource(s.tableFormat, block)
	}
	if block == nil {
		return r
	}
	for i, f := range block.Schema.Fields {
		if slices.Contains([]string{"name", "db", "schema", "table", "collection"}, f.Name) ||
			strings.Contains(s.tableFormat, "${source."+f.Name+"}") {
			r.names = append(r.names, i)
		}
	}
	return r
}

func (s *sink) namesBySource() bool { return strings.Contains(s.tableFormat, "${source.") }

// fits reports whether an event with this source block has the route, which may be nil.
func (r *route) fits(block *connect.Struct) bool {
	switch {
	case r == nil:
		return false
	case r.block == nil || block == nil:
		return r.block == block
	case r.block.Schema != block.Schema:
		return false
	}
	for _, i := range r.names {
		known, wasText := r.block.Values[i].(string)
		if name, isText := block.Values[i].(string); name != known || isText != wasText {
			return false
		}
	}
	return true
}
