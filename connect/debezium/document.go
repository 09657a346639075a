package debezium

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/reshape"
	"ottla.dev/ottla/connect/transform"
)

const documentDoc = `Replaces a change event of [MongoDB](mongodb.md) with the document after the change. The key
becomes a struct with the field "id". Each record's schema is inferred from its document, in which object IDs and
decimals become strings.

If an update has neither the old nor the new document, the result has only the ID and the changed fields. Deletes and
truncations are treated as by ExtractNewRecordState, but "__deleted" is a boolean. This transform has not been compared
with a running Debezium.`

const rewriteWithID = "delete.tombstone.handling.mode.rewrite-with-id"

func extractNewDocumentState() plugin {
	flag := func(name, doc string) connect.Property {
		return connect.Property{Name: name, Type: connect.PropertyBoolean, Default: "false", Doc: doc}
	}
	def := connect.ConfigDef{
		{
			Name:    "array.encoding",
			Default: "array",
			Values:  []string{"array", "document"},
			Doc: "Whether an array stays an array or becomes a struct of `_0`, `_1` and so on. If this is not set, " +
				"an array whose elements have different types becomes a struct. With `array` it is an error.",
		},
		flag("flatten.struct", "Whether nested structs become fields whose names are their paths."),
		{Name: "flatten.struct.delimiter", Default: "_", Doc: "The text between the names in such a path."},
		{
			Name:    "field.name.adjustment.mode",
			Default: "none",
			Values:  []string{"none", "avro"},
			Doc:     "Whether characters that Avro does not allow in names become `_`.",
		},
		flag("sanitize.field.names", "An option of older Debezium versions that does the same."),
		flag(rewriteWithID, "Whether a rewritten delete event gets `_id` from the key."),
	}
	for _, p := range extractNewRecordState().Config {
		if !strings.HasPrefix(p.Name, "drop.fields.") && p.Name != "route.by.field" &&
			p.Name != replaceNull {
			def = append(def, p)
		}
	}
	return plugin{
		Class:   "io.debezium.connector.mongodb.transforms.ExtractNewDocumentState",
		Aliases: []string{"io.debezium.connector.mongodb.transforms.UnwrapFromMongoDbEnvelope"},
		Doc:     documentDoc,
		Config:  def,
		New:     newDocumentUnwrapper,

		EarlierDefaults: earlierDefaults(),
	}
}

type documentUnwrapper struct {
	options       *unwrapper // the options that ExtractNewRecordState also has
	converter     documentConverter
	rewriteWithID bool
	delimiter     string
	flatten       connect.Transform // nil unless flatten.struct is set

	schemas bsondoc.Schemas
	layouts reshape.Memo[*connect.Schema, *layout]
}

func newDocumentUnwrapper(env connect.Env) (connect.Transform, error) {
	cfg := env.Config
	t := &documentUnwrapper{
		converter: documentConverter{
			arraysAsStructs: cfg.String("array.encoding") == "document",
			rejectsMixed:    cfg.IsSet("array.encoding"),
			avroNames:       cfg.String("field.name.adjustment.mode") == "avro" || cfg.Bool("sanitize.field.names"),
		},
		rewriteWithID: cfg.Bool(rewriteWithID),
		delimiter:     cfg.String("flatten.struct.delimiter"),
	}
	shared, err := instantiate(env, extractNewRecordState(), cfg.Original())
	if err != nil {
		return nil, err
	}
	t.options = shared.(*unwrapper)
	if cfg.Bool("flatten.struct") {
		all := transform.Plugins().Transforms
		i := slices.IndexFunc(all, func(p plugin) bool { return strings.HasSuffix(p.Class, ".Flatten$Value") })
		t.flatten, err = instantiate(env, all[i], map[string]string{"delimiter": t.delimiter})
	}
	return t, err
}

func instantiate(env connect.Env, p plugin, properties map[string]string) (connect.Transform, error) {
	var problems []connect.Problem
	env.Config, problems = p.Config.Parse(properties)
	if err := connect.Errors(problems); err != nil {
		return nil, err
	}
	return p.New(env)
}

func (t *documentUnwrapper) layout(event *connect.Schema) (*layout, error) {
	fields, fieldsErr := locate(t.options.fields, event)
	headers, headersErr := locate(t.options.headers, event)
	return &layout{fields: fields, headers: headers}, errors.Join(fieldsErr, headersErr)
}

func (t *documentUnwrapper) Apply(r *connect.Record, from *connect.Origin) (bool, error) {
	event := envelope(r)
	if event.Get("op") == "t" {
		return false, nil
	}
	key, _ := r.Key.(*connect.Struct)
	if key == nil || !strings.HasSuffix("."+key.Schema.Name, ".Key") || event == nil && r.Value != nil {
		return true, nil
	}
	text, _ := key.Get("id").(string)
	id, err := bsondoc.ParseValue(text)
	if err != nil {
		return false, fmt.Errorf("invalid change event: the field id of its key must be a string of JSON: %w", err)
	}
	keep, err := t.applyTo(r, from, event, id)
	if err != nil {
		return false, fmt.Errorf("document %.200s: %w", text, err)
	}
	return keep, nil
}

// applyTo converts the change event or the tombstone of the document with an ID.
func (t *documentUnwrapper) applyTo(
	r *connect.Record, from *connect.Origin, event *connect.Struct, id any,
) (_ bool, err error) {
	// Debezium names a nested struct after its parent, which for the key has no name.
	if r.KeySchema, r.Key, err = t.convert("", "null", bsondoc.Of("id", id), nil, nil); err != nil {
		return false, err
	}
	if event == nil {
		r.ValueSchema = nil
		return t.options.Apply(r, from)
	}
	return t.applyEvent(r, from, event, id)
}

func (t *documentUnwrapper) applyEvent(
	r *connect.Record, from *connect.Origin, event *connect.Struct, id any,
) (bool, error) {
	l, err := t.layouts.Get(event.Schema, event.Schema, t.layout)
	if err != nil {
		return false, err
	}
	for _, h := range l.headers {
		reshape.AddHeader(r, connect.Header{Name: h.name, Schema: h.schema, Value: h.value(event)})
	}
	deleted := event.Get("after") == nil && event.Get("updateDescription") == nil
	rewrites := t.options.deletes == "rewrite"
	if deleted && !rewrites {
		r.ValueSchema = nil
		r.Value = nil
		return t.options.deletes != "drop", nil
	}
	doc, err := t.document(event, id, deleted)
	if err != nil {
		return false, fmt.Errorf("invalid change event: %w", err)
	}
	if rewrites {
		doc = bsondoc.Set(doc, "__deleted", deleted)
		if t.rewriteWithID && !bsondoc.Has(doc, "_id") {
			doc = bsondoc.Set(doc, "_id", id)
		}
	}
	name := t.converter.schemaName(strings.TrimSuffix(event.Schema.Name, ".Envelope"))
	if r.ValueSchema, r.Value, err = t.convert(name, name, doc, l.fields, event); err != nil || t.flatten == nil {
		return err == nil, err
	}
	return t.flatten.Apply(r, from)
}

// document returns as much of the document as an event has.
func (t *documentUnwrapper) document(event *connect.Struct, id any, deleted bool) (bson.D, error) {
	image := "after"
	if deleted {
		image = "before"
	}
	if text, ok := event.Get(image).(string); ok {
		return bsondoc.Parse(text)
	}
	if deleted {
		return bson.D{}, nil
	}
	description := event.Get("updateDescription")
	doc, err := bsondoc.UpdatedFields(description)
	if text, ok := event.Get("before").(string); ok && err == nil {
		before, err := bsondoc.Parse(text)
		return bsondoc.Set(bsondoc.ApplyUpdate(before, doc, description), "_id", id), err
	}
	if t.flatten != nil {
		for i := range doc {
			doc[i].Key = strings.ReplaceAll(doc[i].Key, ".", t.delimiter)
		}
	}
	return bsondoc.Set(doc, "_id", id), err
}

// convert returns a document as a struct with a name, followed by some fields of its event. The
// names of nested structs start with parent.
func (t *documentUnwrapper) convert(
	name, parent string, doc bson.D, added []located, event *connect.Struct,
) (*connect.Schema, any, error) {
	schema, err := t.converter.structSchema(parent, doc)
	if err != nil {
		return nil, nil, err
	}
	schema = resolveNulls(schema)
	schema.Name = name
	schema.Optional = false
	own := len(schema.Fields)
	for _, f := range added {
		if schema.Index(f.name) >= 0 {
			return nil, nil, fmt.Errorf("duplicate field %q: the document already has a field of that name", f.name)
		}
		schema.Fields = append(schema.Fields, connect.Field{Name: f.name, Schema: f.schema})
	}
	schema = t.schemas.Intern(schema)
	value := t.converter.structValue(schema, doc)
	for i, f := range added {
		value.Values[own+i] = f.value(event)
	}
	return schema, value, nil
}
