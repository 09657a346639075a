package sink

import (
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	rowchange "ottla.dev/ottla/internal/data/change"
)

// A route is what the sink derives from the source block of a Debezium change event: the identity of the source table,
// and the name of the target if the configured format has a variable such as ${source.table}. Parsing the block for
// each record would be wasteful, because consecutive events of a topic nearly always have the same names. So the sink
// keeps the last route of each topic, and only compares the names.
type route struct {
	block  *connect.Struct // of the first of these events; nil for records that have none
	names  []int           // the fields of block on which the route depends
	format string          // the table name format with its ${source.*} variables replaced; empty if it has none
	err    error           // why there is no format

	source rowchange.Source // of the first event
	owner  string           // the identity of the source table as JSON; empty outside change capture
}

// routeOf returns the route of a record. A tombstone has no source block, and gets the route of the topic's previous
// record, or nil.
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
	// A transform has removed the envelope, but the names of the schemas still show a captured row. A sink that truncates
	// needs a source for every row, so that a truncate event spares the rows of other topics.
	case s.truncates,
		e.row != nil && record.KeySchema != nil && rowchange.IsRowSchema(record.KeySchema.Name, e.row.Schema.Name):
		r.source.Table = record.Origin.Topic // an unwrapped row does not name its table
		r.owner = ownerText(r.source.TableID())
	}
	if s.namesBySource() {
		r.format, r.err = expandSource(s.tableFormat, block)
	}
	if block == nil {
		return r
	}
	// Fields such as the log position change with every event, and must not invalidate the route.
	for i, f := range block.Schema.Fields {
		if slices.Contains([]string{"name", "db", "schema", "table", "collection"}, f.Name) ||
			strings.Contains(s.tableFormat, "${source."+f.Name+"}") {
			r.names = append(r.names, i)
		}
	}
	return r
}

func (s *settings) namesBySource() bool { return strings.Contains(s.tableFormat, "${source.") }

// hasSource reports whether the records come from change capture. r may be nil.
func (r *route) hasSource() bool { return r != nil && r.owner != "" }

// fits reports whether r, which may be nil, is also the route of an event with this source block.
func (r *route) fits(block *connect.Struct) bool {
	switch {
	case r == nil:
		return false
	case r.block == block || r.block == nil || block == nil:
		return r.block == block
	// r.names has positions in the schema, which mean nothing in another schema.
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

// isUnwrapped reports whether the last value of a topic was a row without an envelope.
func (s *sink) isUnwrapped(topic string) bool {
	return s.routes[topic] != nil && s.routes[topic].block == nil
}
