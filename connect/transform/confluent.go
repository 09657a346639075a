package transform

import (
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/jsonpath"
	"ottla.dev/ottla/connect/internal/reshape"
)

const (
	confluentPrefix = "io.confluent.connect.transforms."
	confluentNote   = " It follows Confluent's documentation, and has not been compared with Confluent's class."
)

// confluentTransforms returns those of Confluent's transforms that are built in.
func confluentTransforms() []plugin {
	return slices.Concat(drop(), extractTopic(), confluentFilter(), []plugin{tombstoneHandler()})
}

// A side is the part of a record that a class is for, and the suffix of its name.
type side string

const (
	keySide    side = "Key"
	valueSide  side = "Value"
	headerSide side = "Header"
)

// of returns the key or the value of a record.
func (s side) of(r *connect.Record) (schema **connect.Schema, value *any) {
	if s == keySide {
		return &r.KeySchema, &r.Key
	}
	return &r.ValueSchema, &r.Value
}

// forSides returns a class of Confluent's for each side.
func forSides(
	name, doc string,
	def connect.ConfigDef,
	create func(connect.Config, side) (connect.Transform, error),
	sides ...side,
) (plugins []plugin) {
	for _, s := range sides {
		plugins = append(plugins, plugin{
			Class:  confluentPrefix + name + "$" + string(s),
			Doc:    doc,
			Config: def,
			New:    func(env connect.Env) (connect.Transform, error) { return create(env.Config, s) },
		})
	}
	return plugins
}

// selection is a transform that changes no record.
type selection func(r *connect.Record, from *connect.Origin) (keep bool, err error)

func (s selection) Apply(r *connect.Record, from *connect.Origin) (bool, error) { return s(r, from) }

func drop() []plugin {
	def := connect.ConfigDef{{
		Name:    "schema.behavior",
		Default: "nullify",
		Values:  []string{"nullify", "retain", "validate", "force_optional"},
		Doc:     "Whether the schema is removed, kept, required to be optional, or made optional.",
	}}
	return forSides("Drop", "Sets the key or the value to null."+confluentNote, def, newDrop, keySide, valueSide)
}

func newDrop(cfg connect.Config, s side) (connect.Transform, error) {
	behavior := cfg.String("schema.behavior")
	// Converters cache by a schema's address, so each schema must have one optional form.
	var optional reshape.Memo[*connect.Schema, *connect.Schema]
	makeOptional := func(schema *connect.Schema) (*connect.Schema, error) { return schema.AsOptional(), nil }
	return change(func(r *connect.Record, _ *connect.Origin) (err error) {
		schema, value := s.of(r)
		switch {
		case behavior == "nullify":
			*schema = nil
		case *schema == nil || (*schema).Optional:
		case behavior == "validate":
			return errors.New("the schema is not optional, so it does not allow null; " +
				"set schema.behavior to force_optional or nullify")
		case behavior == "force_optional":
			*schema, err = optional.Get(*schema, *schema, makeOptional)
		}
		*value = nil
		return err
	}), nil
}

func tombstoneHandler() plugin {
	return plugin{
		Class: confluentPrefix + "TombstoneHandler",
		Doc:   "Drops or rejects each record whose value is null." + confluentNote,
		Config: connect.ConfigDef{{
			Name:    "behavior",
			Default: "warn",
			Values:  []string{"ignore", "warn", "fail"},
			Doc:     "Whether a tombstone is dropped silently, dropped with a warning in the log, or an error.",
		}},
		New: func(env connect.Env) (connect.Transform, error) {
			behavior := env.Config.String("behavior")
			return selection(func(r *connect.Record, _ *connect.Origin) (bool, error) {
				switch {
				case r.Value != nil:
					return true, nil
				case behavior == "fail":
					return false, errors.New("the record is a tombstone; set behavior to ignore or warn to drop it")
				case behavior == "warn":
					env.Log.Warn("dropped a tombstone", "topic", r.Topic)
				}
				return false, nil
			}), nil
		},
	}
}

func extractTopic() []plugin {
	def := connect.ConfigDef{
		{
			Name: "field",
			Doc:  "The field, or the header, with the topic. By default the whole key or value is the topic.",
		},
		{
			Name:    "field.format",
			Default: "PLAIN",
			Values:  []string{"PLAIN", "JSON_PATH"},
			Doc:     "Whether `field` is a name, or a path such as `$[\"order\"][\"kind\"]`.",
		},
		{
			Name:    "skip.missing.or.null",
			Type:    connect.PropertyBoolean,
			Default: "false",
			Doc:     "Whether a record without the field, or with null in it, keeps its topic. Otherwise it is an error.",
		},
		replaceNullProperty(),
	}
	const doc = "Takes the topic from a string in the key, the value or a header." + confluentNote
	return forSides("ExtractTopic", doc, def, newExtractTopic, keySide, valueSide, headerSide)
}

// contentRouter is a change that implements repair.ContentRouter.
type contentRouter struct{ change }

func (contentRouter) RoutesByContent() bool { return true }

func newExtractTopic(cfg connect.Config, s side) (connect.Transform, error) {
	find, err := topicFinder(cfg, s)
	skip := cfg.Bool("skip.missing.or.null")
	return contentRouter{func(r *connect.Record, _ *connect.Origin) error {
		found, err := find(r)
		topic, isString := exactvalue.StandIn(found).(string)
		switch {
		case err != nil:
			return err
		case found == nil && skip:
			return nil
		case found == nil:
			return errors.New(
				"the record's new topic is missing or null; correct field, or set skip.missing.or.null=true")
		case !isString:
			return fmt.Errorf("the record's new topic must be a string, but is %s", convert.Describe(found))
		case topic == "":
			return errors.New("the record's new topic is empty")
		}
		r.Topic = topic
		return nil
	}}, err
}

// topicFinder returns a function that returns what ExtractTopic is to read, or nil if that is missing.
func topicFinder(cfg connect.Config, s side) (func(*connect.Record) (any, error), error) {
	name := cfg.String("field")
	isPath := cfg.String("field.format") == "JSON_PATH"
	if s == headerSide {
		if name == "" || isPath {
			return nil, errors.New("field must be the name of a header, with field.format=PLAIN")
		}
		return func(r *connect.Record) (any, error) { return lastHeader(r, name), nil }, nil
	}
	read := func(v any) any {
		member, _ := jsonpath.Member(v, name)
		return member
	}
	if isPath && name != "" {
		path, err := jsonpath.Compile(name)
		if err != nil {
			return nil, fmt.Errorf("field: %w", err)
		} else if !path.Definite() {
			return nil, errors.New("field: the path must select one value, so it cannot have a filter, * or two dots")
		}
		read = func(v any) any {
			selected, _ := path.Read(v) // the only error of a definite path is that it is missing
			return selected
		}
	}
	view := viewFor(cfg)
	return func(r *connect.Record) (any, error) {
		_, value := s.of(r)
		if name == "" || *value == nil {
			return *value, nil
		}
		return read(view(*value)), checkHasFields(*value)
	}, nil
}

// viewFor returns the function that applies replace.null.with.default to a value that is only read.
func viewFor(cfg connect.Config) func(any) any {
	if cfg.Bool(replaceNull) {
		return withDefaults
	}
	return func(v any) any { return v }
}

// withDefaults returns a copy of a value in which each null field has its default.
func withDefaults(value any) any {
	switch v := value.(type) {
	case *connect.Struct:
		if v == nil {
			break
		}
		out := connect.NewStruct(v.Schema)
		for i := range out.Values {
			out.Values[i] = withDefaults(reshape.Field(v, i, true))
		}
		return out
	case []any:
		out := make([]any, len(v))
		for i, element := range v {
			out[i] = withDefaults(element)
		}
		return out
	case connect.Map:
		out := slices.Clone(v)
		for i, entry := range v {
			out[i].Value = withDefaults(entry.Value)
		}
		return out
	}
	return value
}

func lastHeader(r *connect.Record, name string) any {
	for _, h := range slices.Backward(r.Headers) {
		if h.Name != name {
			continue
		}
		if raw, ok := h.Value.([]byte); ok { // from ByteArrayConverter
			return string(raw)
		}
		return h.Value
	}
	return nil
}

// checkHasFields keeps a message that the converter has not parsed from passing for one that lacks a field.
func checkHasFields(value any) error {
	switch value.(type) {
	case *connect.Struct, connect.Map, []any:
		return nil
	}
	return errShape("a struct or a map", value)
}

const filterDoc = "Keeps or drops the records for which a JSONPath selects something, " +
	"as in `$[?(@.total > 100 && @.country in ['DE', 'FR'])]`. " +
	"A null key or value always passes, so that deletes are not lost." + confluentNote + `

Paths have the dialect of Jayway JsonPath, with which they are compared: fields, indexes, ` +
	"`*`, `..name`, `length()`, and filters with " +
	"`==`, `!=`, `===`, `!==`, `<`, `<=`, `>`, `>=`, `=~`, `in`, `nin`, `subsetof`, `anyof`, `noneof`, `contains`, " +
	"`size`, `empty`, `&&`, `||` and `!`. " +
	"Slices, unions and other functions are rejected. Inside a filter, a missing field equals nothing, so `!=` is true for it. " +
	"A date or time compares as its milliseconds since 1970."

func confluentFilter() []plugin {
	def := connect.ConfigDef{
		{Name: "filter.condition", Required: true, Doc: "The JSONPath.", Check: func(expr string) error {
			_, err := jsonpath.Compile(expr)
			return err
		}},
		{
			Name:     "filter.type",
			Required: true,
			Values:   []string{"include", "exclude"},
			Doc:      "Whether the records that match are the ones to keep or to drop.",
		},
		{
			Name:    "missing.or.null.behavior",
			Default: "fail",
			Values:  []string{"fail", "include", "exclude"},
			Doc:     "What happens to a record in which a field of the path, outside its filters, is missing or null.",
		},
		replaceNullProperty(),
	}
	return forSides("Filter", filterDoc, def, newFilter, keySide, valueSide)
}

func newFilter(cfg connect.Config, s side) (connect.Transform, error) {
	path, err := jsonpath.Compile(cfg.String("filter.condition"))
	include := cfg.String("filter.type") == "include"
	onMissing := cfg.String("missing.or.null.behavior")
	view := viewFor(cfg)
	return selection(func(r *connect.Record, _ *connect.Origin) (bool, error) {
		_, value := s.of(r)
		if *value == nil {
			return true, nil
		}
		if err := checkHasFields(*value); err != nil {
			return false, err
		}
		selected, err := path.Read(view(*value))
		switch {
		case err != nil && !errors.Is(err, jsonpath.ErrMissing):
			return false, fmt.Errorf("filter.condition: %w", err)
		case selected == nil && onMissing == "fail":
			return false, fmt.Errorf("filter.condition: %w; set missing.or.null.behavior to include or exclude",
				jsonpath.ErrMissing)
		case selected == nil:
			return onMissing == "include", nil
		}
		list, isList := selected.([]any)
		matched := !isList || len(list) > 0
		return matched == include, nil
	}), err
}
