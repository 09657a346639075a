package sink

import (
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	rowchange "ottla.dev/ottla/internal/data/change"
)

// A route is what the sink derives from the names in the source block of a change event. Consecutive events of a topic
// nearly always have the same names, so a route is derived once for all of them.
type route struct {
	block  *connect.Struct // of the first of these events; nil for records that have none
	names  []int           // the fields of block on which the route depends
	format string          // as in shapeID
	err    error           // why there is no format

	source rowchange.Source // of the first event
	owner  string           // the source's table as in ownerText; empty unless the records are from change capture
}

// routeOf returns the route of a record. A tombstone has the route of the record before it, if there was one.
func (s *sink) routeOf(record *connect.SinkRecord, e event) *route {
	r := s.routes[record.Origin.Topic]
	if record.Value == nil || r.fits(e.source) {
		return r
	}
	if s.routes == nil {
		s.routes = map[string]*route{}
	}
	r = s.newRoute(record, e)
	s.routes[record.Origin.Topic] = r
	return r
}

func (s *sink) newRoute(record *connect.SinkRecord, e event) *route {
	block := e.source
	r := &route{block: block}
	switch {
	case block != nil:
		fields := rowchange.Scan(cdc.Values{}, cdc.Values{}.Items(record.Value))
		envelope, _ := rowchange.ReadEnvelope(cdc.Values{}, &fields) // it has the source even with an error
		r.source = envelope.Source
		r.owner = ownerText(r.source.TableID())
	case e.row != nil && record.KeySchema != nil && rowchange.IsRowSchema(record.KeySchema.Name, e.row.Schema.Name):
		r.source.Table = record.Origin.Topic // an unwrapped row does not name its table
		r.owner = ownerText(r.source.TableID())
	}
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

func (r *route) hasSource() bool { return r != nil && r.owner != "" }

// fits reports whether an event with this source block has the route, which may be nil.
func (r *route) fits(block *connect.Struct) bool {
	switch {
	case r == nil:
		return false
	case r.block == block || r.block == nil || block == nil:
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
