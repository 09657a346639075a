package debezium

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/reshape"
)

const unwrapDoc = `Replaces a change event with the row after the change, so that sinks see plain rows.
Records that are not change events, such as heartbeats, pass unchanged. In a sink, the converter must supply schemas.

Unlike in Debezium, a sink that keeps a copy of the table still gets truncate events. In a source, a truncation becomes
a delete of each key, through a [repair](../capture.md#repair-a-table).

| ` + "`delete.tombstone.handling.mode`" + ` | a delete event | its tombstone |
|---|---|---|
| tombstone | gets a null value, and keeps the row's schema | is dropped |
| delete-to-tombstone | gets a null value without a schema | is dropped |
| drop | is dropped | is dropped |
| rewrite | becomes the old row with the field __deleted="true"; other rows get "false" | is dropped |
| rewrite-with-tombstone | as with rewrite | is kept |`

func extractNewRecordState() plugin {
	const list = "Fields of the event, such as `op`, `table`, `source.ts_ms` or `lsn:position` (with a new name), to add "
	return plugin{
		Class:   "io.debezium.transforms.ExtractNewRecordState",
		Aliases: []string{"io.debezium.transforms.UnwrapFromEnvelope"},
		Doc:     unwrapDoc,
		Config: connect.ConfigDef{
			{
				Name:    "delete.tombstone.handling.mode",
				Default: "tombstone",
				Values:  []string{"tombstone", "delete-to-tombstone", "drop", "rewrite", "rewrite-with-tombstone"},
				Doc:     "What becomes of delete events and tombstones.",
			},
			{
				Name:    dropTruncations,
				Type:    connect.PropertyBoolean,
				Default: "false",
				Doc: "Whether a sink gets no truncate events, and so keeps the truncated rows. " +
					"If this is not set, it gets them unless deletes are dropped, and rejects one whose topic is " +
					"not named after its table.",
				UnsetDiffers: true,
			},
			{Name: "add.fields", Type: connect.PropertyList, Doc: list + "to the row."},
			{Name: "add.fields.prefix", Default: "__", Doc: "The prefix of added fields."},
			{Name: "add.headers", Type: connect.PropertyList, Doc: list + "as headers."},
			{Name: "add.headers.prefix", Default: "__", Doc: "The prefix of added headers."},
			{
				Name: "route.by.field",
				Doc:  "A string field of the row that, unless it is null or blank, names the record's topic.",
			},
			replaceNullProperty("Whether the rewrite modes and `drop.fields.*` replace a null field with its default."),
			{Name: "drop.fields.header.name", Doc: "A header with an array of the names of fields to remove."},
			{
				Name:    "drop.fields.from.key",
				Type:    connect.PropertyBoolean,
				Default: "false",
				Doc:     "Whether those fields are removed from the key too.",
			},
			{
				Name:    "drop.fields.keep.schema.compatible",
				Type:    connect.PropertyBoolean,
				Default: "true",
				Doc:     "Whether only optional fields are removed.",
			},
			{
				Name: "delete.handling.mode", Default: "drop", Values: []string{"drop", "rewrite", "none"},
				Doc: "An option of older Debezium versions: `none` gives a delete event a null value. " +
					"If it or `drop.tombstones` is set and `delete.tombstone.handling.mode` is not, both apply. Debezium 3.7 ignores them.",
			},
			{
				Name:    "drop.tombstones",
				Type:    connect.PropertyBoolean,
				Default: "true",
				Doc:     "An option of older Debezium versions: whether tombstones are dropped.",
			},
			{
				Name: "add.source.fields",
				Type: connect.PropertyList,
				Doc:  "An option of older Debezium versions: fields of `source` to add with the prefix `__`.",
			},
			{
				Name:    "operation.header",
				Type:    connect.PropertyBoolean,
				Default: "false",
				Doc:     "An option of older Debezium versions: whether to add the operation as the header `__debezium-operation`.",
			},
		},
		New:             newUnwrapper,
		EarlierDefaults: earlierDefaults(),
	}
}

// reference names a field of an event, and the field or header that it becomes.
type reference struct{ parent, field, name string }

func parseReferences(prefix string, list []string) (refs []reference, err error) {
	for _, element := range list {
		path, name, _ := strings.Cut(element, ":")
		if strings.Contains(name, ":") {
			return nil, fmt.Errorf("invalid field %q: it must have the form field or field:name", element)
		}
		parent, field, nested := strings.Cut(path, ".")
		name = cmp.Or(name, strings.Replace(path, ".", "_", 1))
		if !nested {
			switch field = path; field {
			case "op", "ts_ms", "ts_us", "ts_ns":
				parent = ""
			case "id", "total_order", "data_collection_order":
				parent = "transaction"
			default:
				parent = "source"
			}
		}
		refs = append(refs, reference{parent, field, prefix + name})
	}
	return refs, nil
}

// located is a reference in one schema of events.
type located struct {
	name          string
	schema        *connect.Schema
	parent, index int  // parent is -1 for none
	top           bool // index is a position in the event itself
}

// locate finds the references that the event has. One that its parent lacks may be in the event.
func locate(refs []reference, event *connect.Schema) (found []located, err error) {
	for _, ref := range refs {
		l := located{name: ref.name, parent: -1, index: -1}
		holder := event
		if ref.parent != "" {
			if l.parent = event.Index(ref.parent); l.parent < 0 {
				return nil, fmt.Errorf("unknown field %s.%s: the event has no %q", ref.parent, ref.field, ref.parent)
			}
			holder = event.Fields[l.parent].Schema
			l.index = holder.Index(ref.field)
		}
		if l.index < 0 {
			holder = event
			l.index = event.Index(ref.field)
			l.top = true
		}
		if l.index >= 0 {
			l.schema = reshape.Basics(holder.Fields[l.index].Schema)
			l.schema.Optional = true
			l.schema.Fields = holder.Fields[l.index].Schema.Fields
			found = append(found, l)
		}
	}
	return found, nil
}

func (l located) value(event *connect.Struct) any {
	if l.parent >= 0 {
		parent, _ := event.Values[l.parent].(*connect.Struct)
		if parent == nil {
			return nil
		}
		if !l.top {
			return parent.Values[l.index]
		}
	}
	return event.Values[l.index]
}

type unwrapper struct {
	deletes           string // tombstone, delete-to-tombstone, drop or rewrite
	keepTombstones    bool
	keepTruncations   bool
	truncationsStated bool
	defaults          bool
	fields, headers   []reference
	routeBy           string

	dropHeader                string
	dropFromKey, dropRequired bool

	layouts reshape.Memo[*connect.Schema, *layout]
	drops   reshape.Memo[dropKey, *reshape.Plan]
}

// layout is what an unwrapper does with one schema of events.
type layout struct {
	before, after   int
	plans           [2]*reshape.Plan // for the rows before and after
	fields, headers []located
}

type dropKey struct {
	schema *connect.Schema
	names  string
}

func newUnwrapper(env connect.Env) (connect.Transform, error) {
	cfg := env.Config
	t := &unwrapper{
		routeBy: cfg.String("route.by.field"), dropHeader: cfg.String("drop.fields.header.name"),
		dropFromKey: cfg.Bool("drop.fields.from.key"), dropRequired: !cfg.Bool("drop.fields.keep.schema.compatible"),
	}
	t.deletes, t.keepTombstones = strings.CutSuffix(cfg.String("delete.tombstone.handling.mode"), "-with-tombstone")
	if !cfg.IsSet("delete.tombstone.handling.mode") &&
		(cfg.IsSet("delete.handling.mode") || cfg.IsSet("drop.tombstones")) {
		t.deletes = strings.Replace(cfg.String("delete.handling.mode"), "none", "tombstone", 1)
		t.keepTombstones = !cfg.Bool("drop.tombstones")
	}
	t.truncationsStated = cfg.IsSet(dropTruncations)
	t.keepTruncations = !cfg.Bool(dropTruncations) &&
		(t.truncationsStated || t.deletes != "drop" || t.keepTombstones)
	t.defaults = cfg.Bool(replaceNull)
	var fieldsErr, headersErr error
	t.fields, fieldsErr = parseReferences(cfg.String("add.fields.prefix"), cfg.List("add.fields"))
	t.headers, headersErr = parseReferences(cfg.String("add.headers.prefix"), cfg.List("add.headers"))
	for _, field := range cfg.List("add.source.fields") {
		t.fields = append(t.fields, reference{"source", field, "__" + field})
	}
	if cfg.Bool("operation.header") {
		t.headers = append(t.headers, reference{"", "op", "__debezium-operation"})
	}
	return t, errors.Join(fieldsErr, headersErr)
}

func (t *unwrapper) layout(event *connect.Schema) (_ *layout, err error) {
	l := &layout{before: event.Index("before"), after: event.Index("after")}
	if l.before < 0 || l.after < 0 {
		return nil, fmt.Errorf("invalid change event %s: it needs the fields before and after", event.Name)
	}
	if l.fields, err = locate(t.fields, event); err != nil {
		return nil, err
	}
	if l.headers, err = locate(t.headers, event); err != nil {
		return nil, err
	}
	for i, at := range [2]int{l.before, l.after} {
		plan := reshape.Select(event.Fields[at].Schema, nil)
		if t.deletes == "rewrite" {
			err = plan.Add("__deleted", &connect.Schema{Type: connect.TypeString, Optional: true}, reshape.New)
		}
		for _, f := range l.fields {
			err = cmp.Or(err, plan.Add(f.name, f.schema, reshape.New))
		}
		if err != nil {
			return nil, err
		}
		l.plans[i] = plan
	}
	if l.plans[0].Schema.Equal(l.plans[1].Schema) { // so that sinks see one schema
		l.plans[0] = l.plans[1]
	}
	return l, nil
}

func (t *unwrapper) Apply(r *connect.Record, _ *connect.Origin) (bool, error) {
	if r.Value == nil {
		for _, h := range t.headers {
			if h.field == "op" && t.keepTombstones {
				reshape.AddHeader(r, connect.Header{
					Name:   h.name,
					Schema: &connect.Schema{Type: connect.TypeString},
					Value:  "d",
				})
			}
		}
		return t.keepTombstones, nil
	}
	event := envelope(r)
	if event == nil {
		return true, nil
	}
	l, err := t.layouts.Get(event.Schema, event.Schema, t.layout)
	if err != nil {
		return false, err
	}
	value := event.Values[l.after]
	plan := l.plans[1]
	deleted := event.Values[l.after] == nil
	if deleted {
		value = event.Values[l.before]
		plan = l.plans[0]
	}
	if value == nil || deleted && t.deletes == "drop" {
		return false, nil
	}
	row, ok := value.(*connect.Struct)
	if !ok {
		return false, fmt.Errorf("invalid change event: its row is %s, not a struct", convert.Describe(value))
	}
	for _, h := range l.headers {
		reshape.AddHeader(r, connect.Header{Name: h.name, Schema: h.schema, Value: h.value(event)})
	}
	if err := t.route(r, row); err != nil {
		return false, err
	}
	switch {
	case deleted && t.deletes == "tombstone":
		r.ValueSchema = event.Schema.Fields[l.after].Schema
		r.Value = nil
	case deleted && t.deletes == "delete-to-tombstone":
		r.ValueSchema = nil
		r.Value = nil
	default:
		r.ValueSchema = plan.Schema
		r.Value = t.newRow(plan, l.fields, event, row, deleted)
	}
	return true, t.dropFields(r)
}

func (t *unwrapper) newRow(
	plan *reshape.Plan, fields []located, event, row *connect.Struct, deleted bool,
) *connect.Struct {
	out := plan.Apply(row, t.defaults && t.deletes == "rewrite")
	if t.deletes == "rewrite" {
		out.Values[len(row.Values)] = "false"
		if deleted {
			out.Values[len(row.Values)] = "true"
		}
	}
	for i, f := range fields {
		out.Values[len(out.Values)-len(fields)+i] = f.value(event)
	}
	return out
}

// RoutesByContent implements repair.ContentRouter.
func (t *unwrapper) RoutesByContent() bool { return t.routeBy != "" }

func (t *unwrapper) route(r *connect.Record, row *connect.Struct) error {
	if t.routeBy == "" {
		return nil
	}
	i := row.Schema.Index(t.routeBy)
	if i < 0 || row.Schema.Fields[i].Schema.Type != connect.TypeString {
		return fmt.Errorf("route.by.field: the row has no string field %q", t.routeBy)
	}
	if topic, _ := row.Values[i].(string); strings.TrimSpace(topic) != "" {
		r.Topic = topic
	}
	return nil
}

func (t *unwrapper) dropFields(r *connect.Record) error {
	if t.dropHeader == "" {
		return nil
	}
	i := slices.IndexFunc(r.Headers, func(h connect.Header) bool { return h.Name == t.dropHeader })
	if i < 0 || r.Headers[i].Value == nil {
		return nil
	}
	names, ok := r.Headers[i].Value.([]any)
	if !ok {
		return fmt.Errorf("header %q must be an array of field names, but is %s",
			t.dropHeader, convert.Describe(r.Headers[i].Value))
	}
	drop := func(schema **connect.Schema, value *any) {
		v, ok := (*value).(*connect.Struct)
		if !ok {
			return
		}
		plan, _ := t.drops.Get(
			dropKey{v.Schema, string(convert.AppendText(nil, names))},
			v.Schema,
			func(s *connect.Schema) (*reshape.Plan, error) {
				return reshape.Select(s, func(f connect.Field) bool {
					return !f.Schema.Optional && !t.dropRequired || !slices.Contains(names, any(f.Name))
				}), nil
			},
		)
		if len(plan.From) < len(v.Values) || t.dropRequired && len(names) > 0 {
			*schema = plan.Schema
			*value = plan.Apply(v, t.defaults)
		}
	}
	drop(&r.ValueSchema, &r.Value)
	if t.dropFromKey {
		drop(&r.KeySchema, &r.Key)
	}
	return nil
}
