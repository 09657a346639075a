package streams

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/graph"
)

// The last record of each key is not yet a copy of a captured table. A truncation has no key, an update can have a
// placeholder for a large value, and a delete can be a row with a mark. formats.Rows applies all of these. This file stops
// a program that keeps such a topic in a table with other serdes, at the first record that would make the table wrong.

// eventsEntry returns the entry of Config.AcceptChanges that turns the tests of a topic off.
func eventsEntry(topic string) string { return topic + ":events" }

// A completenessChecker is a serde of package formats, which links the decoders that the check needs.
type completenessChecker interface {
	CheckComplete(topic, accept string) graph.Check
}

// checkComplete keeps an application from starting a table with change events whose oldest ones have been deleted. An
// application that has offsets in the topic has read them, and passes.
func checkComplete(b *Builder, topic string, values any) {
	if s, ok := values.(completenessChecker); ok {
		accept := fmt.Sprintf("add %q to Config.AcceptChanges", eventsEntry(topic))
		b.graph().AddCheck(eventsEntry(topic), s.CheckComplete(topic, accept))
	}
}

// An eventGuard tests the records of one partition.
type eventGuard[V any] struct {
	topic   string
	values  Serde[V]
	untyped Serde[any]
	// placeholders has the forms of the placeholder that are searched for: its text from a rare letter on, and its bytes
	// in JSON.
	placeholders [2][]byte

	// readsStandIns is set if the serde does not replace stand-ins with their exact values.
	readsStandIns bool
	// fillsByName is set if the serde sets the fields of V from the members of the same names. A program's own serde may
	// unwrap events or read their marks.
	fillsByName bool

	started bool // the first value has been tested
	isPlain bool // the first value is no change event, so a record without a key is no truncation
	// marked is set if the rows have a mark of their operation, for which V has no field. deleted is set after such a
	// delete, until its tombstone follows.
	marked, deleted bool
}

// inspectEvents returns the test of a topic whose records may reach a table.
func inspectEvents[V any](topic string, values Serde[V]) graph.Inspector {
	return func(run graph.Inspection) func([]topology.Record) error {
		if !run.ReachesTable || run.Accepts(eventsEntry(topic)) {
			return nil
		}
		g := &eventGuard[V]{topic: topic, values: values, untyped: JSON[any]()}
		_, g.fillsByName = values.(*jsonSerde[V])
		if s, ok := values.(interface{ Untyped() Serde[any] }); ok {
			g.untyped = s.Untyped()
			g.fillsByName = true
		}
		_, isExact := values.(interface{ ReadsExactValues() })
		g.readsStandIns = !isExact
		text := []byte(change.DefaultPlaceholder)
		g.placeholders = [...][]byte{text[bytes.IndexByte(text, 'z'):], base64.StdEncoding.AppendEncode(nil, text)}
		return g.testAll
	}
}

func (g *eventGuard[V]) testAll(records []topology.Record) error {
	for i := range records {
		if problem := g.test(&records[i]); problem != "" {
			return fmt.Errorf("topic %q, offset %d: %s; read the topic with formats.Rows, and reset the application; "+
				"if the program handles this itself, add %q to Config.AcceptChanges",
				g.topic, records[i].Offset, problem, eventsEntry(g.topic))
		}
	}
	return nil
}

// test returns how a record would make the table wrong, or "". It decodes only the rare records that may.
func (g *eventGuard[V]) test(r *topology.Record) string {
	switch {
	case r.Value == nil:
		g.deleted = false
		return ""
	case g.deleted:
		return "the previous record marks its row as deleted and has no tombstone, so the table would keep the row"
	case len(r.Headers) > 0 && g.readsStandIns && g.hasStandIn(r):
		return "a field has a stand-in for a value that its schema cannot hold, such as NaN"
	case g.hasPlaceholder(r.Value) && g.hasPlaceholder(g.asProgramSees(r)):
		return "an update has a placeholder for an unchanged large (TOAST) value, which would replace that value"
	case g.started && (r.Key != nil || g.isPlain) && !g.marked:
		return ""
	}
	return g.testOperation(r)
}

func (g *eventGuard[V]) testOperation(r *topology.Record) string {
	isFirst := !g.started
	g.started = true
	var decoded any
	err := decodePart(g.untyped, r, false, &decoded) // the topic's own serde reports an invalid value
	whole, _ := decoded.(map[string]any)
	object := whole
	if payload, ok := whole["payload"].(map[string]any); ok && len(whole) == 2 {
		object = payload
	}
	fields := change.Scan(jsonValues{}, jsonValues{}.Items(object))
	if isFirst {
		g.isPlain = err == nil && !fields.IsEnvelope() && !fields.IsUnwrapped()
	}
	switch {
	case fields.IsEnvelope() && fields.Code == change.Truncated:
		return "a change event truncates the source table, but the table would keep its rows"
	case !g.fillsByName:
	case fields.IsEnvelope() && isFirst && lacksFields[V](slices.Collect(maps.Keys(whole))...):
		return fmt.Sprintf("the value is a change event, of which %v has no field, so all rows would be empty",
			reflect.TypeFor[V]())
	case !fields.IsEnvelope() && fields.IsUnwrapped():
		op, _ := fields.RowOp()
		g.marked = g.marked || lacksFields[V](change.DeletedField, "__op", "_cdc", "payload")
		g.deleted = g.marked && op == change.Delete
	}
	return ""
}

func (g *eventGuard[V]) hasPlaceholder(data []byte) bool {
	return containsRare(data, g.placeholders[0]) || containsRare(data, g.placeholders[1])
}

// containsRare is bytes.Contains for a text whose first byte is rare. It is several times as fast on short data.
func containsRare(data, text []byte) bool {
	for len(data) >= len(text) {
		i := bytes.IndexByte(data, text[0])
		if i < 0 || bytes.HasPrefix(data[i:], text) {
			return i >= 0
		}
		data = data[i+1:]
	}
	return false
}

// hasStandIn reports whether the program's type has a field whose true value is in the record's change.ExactHeader.
func (g *eventGuard[V]) hasStandIn(r *topology.Record) bool {
	i := slices.IndexFunc(r.Headers, func(h topology.Header) bool { return h.Key == change.ExactHeader })
	if i < 0 {
		return false
	}
	all, _ := change.ParseExacts(r.Headers[i].Value)
	text := strings.ToLower(string(g.asProgramSees(r)))
	return slices.ContainsFunc(all, func(e change.Exact) bool {
		// A program that reads Protobuf expects an empty slice or map for NULL.
		return !e.Equivalent && !e.Null && !isFineTime(e.Text) &&
			strings.Contains(text, `"`+strings.ToLower(e.Path[len(e.Path)-1])+`":`)
	})
}

// isFineTime reports whether an exact value is a time with digits beyond milliseconds. Its stand-in is that time in the
// unit that its schema states, which is what the program expects.
func isFineTime(text string) bool {
	return slices.ContainsFunc([]string{time.DateTime, time.TimeOnly}, func(layout string) bool {
		t, err := time.Parse(layout, text)
		return err == nil && !t.Truncate(time.Millisecond).Equal(t)
	})
}

// asProgramSees returns the JSON of the fields that the program's type takes from a record.
func (g *eventGuard[V]) asProgramSees(r *topology.Record) []byte {
	defer func() { _ = recover() }() // the task decodes the record again, and reports the panic
	var v V
	if decodePart(g.values, r, false, &v) != nil {
		return nil
	}
	text, _ := json.Marshal(&v)
	return text
}

// lacksFields reports whether V is a struct that package encoding/json fills, and has no field with one of the names.
func lacksFields[V any](names ...string) bool {
	t := reflect.TypeFor[V]()
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct || t.NumField() == 0 ||
		reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]()) {
		return false
	}
	return !slices.ContainsFunc(reflect.VisibleFields(t), func(f reflect.StructField) bool {
		tagged, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		return slices.ContainsFunc(names, func(name string) bool {
			return strings.EqualFold(name, tagged) || strings.EqualFold(name, f.Name)
		})
	})
}

// jsonValues implements change.Values for the objects and strings of package encoding/json.
type jsonValues struct{}

type jsonCursor struct {
	object map[string]any
	names  []string // of the members after the current one
	name   string
}

func (jsonValues) Scalar(v any) change.Scalar {
	switch v := v.(type) {
	case nil:
		return change.Scalar{}
	case string:
		return change.Scalar{Kind: change.Text, Text: v}
	case bool:
		return change.Scalar{Kind: change.Text, Text: fmt.Sprint(v)}
	case map[string]any:
		return change.Scalar{Kind: change.Object}
	}
	return change.Scalar{Kind: change.Other}
}

func (jsonValues) Items(v any) jsonCursor {
	object, _ := v.(map[string]any)
	return jsonCursor{object: object, names: slices.Collect(maps.Keys(object))}
}

func (jsonValues) Next(c jsonCursor) (next jsonCursor, name string, ok bool) {
	if len(c.names) == 0 {
		return c, "", false
	}
	return jsonCursor{object: c.object, names: c.names[1:], name: c.names[0]}, c.names[0], true
}

func (jsonValues) Item(c jsonCursor) any { return c.object[c.name] }
