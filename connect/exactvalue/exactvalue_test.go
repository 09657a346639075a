package exactvalue_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/debezium"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/iceberg/smt"
	"ottla.dev/ottla/connect/transform"
	"ottla.dev/ottla/internal/data/change"
)

const secret = "1234.5"

var (
	text      = &connect.Schema{Type: connect.TypeString, Optional: true}
	rowSchema = &connect.Schema{
		Type: connect.TypeStruct, Optional: true, Name: "shop.plans.Value",
		Fields: []connect.Field{{Name: "name", Schema: text}, {Name: "rate", Schema: text}},
	}
	sourceSchema = &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{
		{Name: "db", Schema: text}, {Name: "table", Schema: text},
	}}
	envelopeSchema = &connect.Schema{Type: connect.TypeStruct, Name: "shop.plans.Envelope", Fields: []connect.Field{
		{Name: "before", Schema: rowSchema},
		{Name: "after", Schema: rowSchema},
		{Name: "source", Schema: sourceSchema},
		{Name: "op", Schema: text},
		{Name: "ts_ms", Schema: &connect.Schema{Type: connect.TypeInt64}},
	}}
)

// records returns a record of each form, with rate in the key and in the value.
func records(rate any) []connect.Record {
	row := &connect.Struct{Schema: rowSchema, Values: []any{"basic", rate}}
	source := &connect.Struct{Schema: sourceSchema, Values: []any{"shop", "plans"}}
	event := &connect.Struct{Schema: envelopeSchema, Values: []any{nil, row, source, "c", int64(1)}}
	object := connect.Map{{Key: "name", Value: "basic"}, {Key: "rate", Value: rate}}
	at := time.UnixMilli(1)
	return []connect.Record{
		{Topic: "plans", Timestamp: at, KeySchema: rowSchema, Key: row, ValueSchema: rowSchema, Value: row},
		{Topic: "plans", Timestamp: at, KeySchema: rowSchema, Key: row, ValueSchema: envelopeSchema, Value: event},
		{Topic: "plans", Timestamp: at, Key: object, Value: object},
	}
}

// pathsOf returns the paths at which a value has the secret.
func pathsOf(value any, path string) (paths []string) {
	switch v := value.(type) {
	case string:
		if v == secret {
			return []string{path}
		}
	case *connect.Struct:
		for i, f := range v.Schema.Fields {
			paths = append(paths, pathsOf(v.Values[i], path+"/"+f.Name)...)
		}
	case connect.Map:
		for _, e := range v {
			name, _ := e.Key.(string)
			paths = append(paths, pathsOf(e.Value, path+"/"+name)...)
		}
	}
	return paths
}

func headerPaths(t *testing.T, r *connect.Record) (paths []string) {
	t.Helper()
	for _, h := range r.Headers {
		if h.Name != exactvalue.Header {
			continue
		}
		all, err := change.ParseExacts(exactvalue.Bytes(h.Value))
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range all {
			paths = append(paths, strings.Join(e.Path, "/"))
		}
	}
	return paths
}

// examples are values for the properties of transforms. Most of them name the field rate.
var examples = map[string]string{
	"field": "rate", "fields": "rate", "headers": "h", "header": "h", "operation": "move", "spec": "rate:float64",
	"renames": "rate:price", "static.field": "added", "static.value": "x", "value.literal": "x", "regex": "(.*)",
	"replacement": "$1", "topic.regex": "(.*)", "topic.replacement": "$1", "converted.timezone": "+02:00",
	"target.type": "unix", "format": "yyyy", "source.field": "rate", "target.field": "copy", "schema.name": "renamed",
	"filter.condition": "$[?(@.name == 'basic')]", "filter.type": "include",
}

// An exact value must end up exactly where the transform puts an ordinary value of the same field.
func TestEveryTransformTreatsAnExactValueLikeItsField(t *testing.T) {
	t.Parallel()
	for _, plugin := range transform.Plugins().With(debezium.Plugins()).With(smt.Plugins()).Transforms {
		t.Run(plugin.Class, func(t *testing.T) {
			t.Parallel()
			properties := map[string]string{}
			for _, p := range plugin.Config {
				if example, known := examples[p.Name]; known {
					properties[p.Name] = example
				}
			}
			apply := connecttest.New(t, plugin, properties)
			for _, standIn := range []any{nil, "7"} {
				for form := range records(nil) {
					checkTransform(t, apply, standIn, form, strings.Contains(plugin.Class, ".Cast$"))
				}
			}
		})
	}
}

func checkTransform(t *testing.T, apply connect.Transform, standIn any, form int, casts bool) {
	t.Helper()
	from := &connect.Origin{}
	ordinary := records(secret)[form]
	plain := records(standIn)[form]
	exact := records(exactvalue.Value{StandIn: standIn, Text: secret})[form]
	exactvalue.Detach(&exact)
	original := headerPaths(t, &exact)

	wantKeep, wantErr := apply.Apply(&plain, from)
	keep, err := exactvalue.Follow(apply, &exact, from)
	if keep != wantKeep || (err == nil) != (wantErr == nil) {
		t.Fatalf("form %d: got %v, %v; without the header %v, %v", form, keep, err, wantKeep, wantErr)
	}
	if !keep || err != nil {
		return
	}
	if !reflect.DeepEqual(exact.Key, plain.Key) || !reflect.DeepEqual(exact.Value, plain.Value) {
		t.Errorf("form %d: the header has changed the record from %v to %v", form, plain, exact)
	}
	if keep, err := apply.Apply(&ordinary, from); !keep || err != nil {
		return
	}
	want := append(pathsOf(ordinary.Key, change.InKey), pathsOf(ordinary.Value, change.InValue)...)
	if casts && standIn == nil { // the cast of null would hide that the field has a value
		want = original
	}
	got := headerPaths(t, &exact)
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("form %d, stand-in %v: the header has %v, want %v", form, standIn, got, want)
	}
}

func TestFlattenKeepsTheExactValueOfAStruct(t *testing.T) {
	t.Parallel()
	transforms := transform.Plugins().Transforms
	isFlatten := func(p connect.Plugin[connect.Transform]) bool { return strings.HasSuffix(p.Class, ".Flatten$Value") }
	flatten := connecttest.New(t, transforms[slices.IndexFunc(transforms, isFlatten)], nil)
	outer := &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{{Name: "n", Schema: sourceSchema}}}
	inStruct := func(standIn any, isEquivalent bool) connect.Record {
		v := exactvalue.Value{StandIn: standIn, Text: "NaN", Equivalent: isEquivalent}
		return connect.Record{ValueSchema: outer, Value: connect.NewStruct(outer).Set("n", v)}
	}
	zero := &connect.Struct{Schema: sourceSchema, Values: []any{"0", "0"}}
	object := exactvalue.Value{StandIn: connect.Map{{Key: "db", Value: "0"}}, Text: "NaN"}
	for i, c := range []struct {
		record connect.Record
		want   []string
	}{
		{inStruct(nil, false), []string{"value/n.db"}},
		{inStruct(zero, false), []string{"value/n.db"}},
		{inStruct(zero, true), nil},
		{connect.Record{Value: connect.Map{{Key: "n", Value: object}}}, []string{"value/n.db"}},
	} {
		r := &c.record
		exactvalue.Detach(r)
		if _, err := exactvalue.Follow(flatten, r, nil); err != nil || !slices.Equal(headerPaths(t, r), c.want) {
			t.Errorf("case %d: the header has %v, want %v; error %v", i, headerPaths(t, r), c.want, err)
		}
	}
}

type transformFunc func(r *connect.Record)

func (f transformFunc) Apply(r *connect.Record, _ *connect.Origin) (bool, error) {
	f(r)
	return true, nil
}

func TestTransformsThatKnowNothingOfExactValues(t *testing.T) {
	t.Parallel()
	withRate := func(mask func(any) any) transformFunc {
		return func(r *connect.Record) {
			row := r.Value.(*connect.Struct)
			r.Value = &connect.Struct{Schema: row.Schema, Values: []any{row.Values[0], mask(row.Values[1])}}
		}
	}
	for name, c := range map[string]struct {
		transform transformFunc
		want      []string
	}{
		"asserts the type": {withRate(func(v any) any { return v.(string)[:0] }), []string{"key/rate"}},
		"passes unknown types": {withRate(func(v any) any {
			if _, isText := v.(string); isText {
				return "***"
			}
			return v
		}), []string{"key/rate"}},
		"drops the header": {func(r *connect.Record) { r.Headers = nil }, nil},
	} {
		r := records(exactvalue.Value{StandIn: "7", Text: secret})[0]
		exactvalue.Detach(&r)
		if _, err := exactvalue.Follow(c.transform, &r, nil); err != nil || !slices.Equal(headerPaths(t, &r), c.want) {
			t.Errorf("%s: the header has %v, want %v; error %v", name, headerPaths(t, &r), c.want, err)
		}
	}
}

func TestAMirrorKeepsTheHeaderWhileItKeepsTheBytes(t *testing.T) {
	t.Parallel()
	header := change.InEnvelope([]byte(`[{"path":["value","after","rate"],"text":"NaN"}]`))
	r := connect.Record{Value: []byte("{}"), Headers: []connect.Header{{Name: exactvalue.Header, Value: header}}}
	_, err := exactvalue.Follow(transformFunc(func(r *connect.Record) { r.Topic = "other" }), &r, nil)
	if err != nil || !slices.Equal(headerPaths(t, &r), []string{"value/after/rate"}) {
		t.Errorf("after routing: %v, %v", r.Headers, err)
	}
	_, err = exactvalue.Follow(transformFunc(func(r *connect.Record) { r.Value = nil }), &r, nil)
	if err != nil || exactvalue.Has(&r) {
		t.Errorf("after dropping the value: %v, %v", r.Headers, err)
	}
}

func TestAttachReversesDetach(t *testing.T) {
	t.Parallel()
	value := exactvalue.Value{StandIn: "1.5", Text: "1.50", Equivalent: true}
	for form, original := range records(value) {
		r := original
		exactvalue.Detach(&r)
		isUntouched := reflect.DeepEqual(original, records(value)[form])
		if !reflect.DeepEqual(r.Value, records("1.5")[form].Value) || !isUntouched {
			t.Errorf("form %d: Detach has turned %v into %v", form, original, r)
		}
		err := exactvalue.Attach(&r)
		isRestored := reflect.DeepEqual(r.Key, original.Key) && reflect.DeepEqual(r.Value, original.Value)
		if err != nil || exactvalue.Has(&r) || !isRestored {
			t.Errorf("form %d: Attach returns %v, %v", form, r, err)
		}
	}
	for _, invalid := range []string{"", "NaN", `[{"text":"x"}]`, `[{"path":["header"]}]`} {
		if exactvalue.Attach(&connect.Record{Headers: []connect.Header{exactvalue.NewHeader(invalid)}}) == nil {
			t.Errorf("the header %q is accepted", invalid)
		}
	}
}
