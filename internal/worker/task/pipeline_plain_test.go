package task

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
)

func TestTransformsAndConvertersGetPlainValuesNormalized(t *testing.T) {
	type order struct {
		ID   int `json:"id"`
		Item struct {
			Name string `json:"name"`
		} `json:"item"`
	}
	schema, err := connect.SchemaFor[order]()
	check(t, err)
	in := order{ID: 7}
	in.Item.Name = "tea"
	asMap := map[string]any{"id": 7, "item": map[string]string{"name": "tea"}}
	for _, r := range []connect.Record{
		{Value: in}, {Value: asMap}, {ValueSchema: schema, Value: &in}, {ValueSchema: schema, Value: asMap},
	} {
		p := openPipeline(t, props{
			"transforms": "flat,key,id", "transforms.flat.type": "Flatten$Value",
			"transforms.key.type": "ValueToKey", "transforms.key.fields": "id",
			"transforms.id.type": "ExtractField$Key", "transforms.id.field": "id",
		})
		p.key = connecttest.New(t, convert.String(), nil)
		p.value = connecttest.New(t, convert.JSON(), props{"schemas.enable": "false"})
		p.header = connecttest.New(t, convert.SimpleHeader(), nil)
		p.choosePlain()
		r.Headers = []connect.Header{{Name: "tags", Value: []string{"a"}}}
		var out outgoing
		if _, _, failure := p.prepare(t.Context(), &r, &out); failure != nil {
			t.Fatal(failure)
		}
		got := fmt.Sprintf("%s %s %s", out.Key, out.Value, out.Headers[0].Value)
		if want := `7 {"id":7,"item.name":"tea"} ["a"]`; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

type invoiceID struct{ year, number int }

func (id invoiceID) String() string { return fmt.Sprint(id.year, "/", id.number) }

// typeNamer is a user's converter.
type typeNamer struct{ connect.Converter }

func (typeNamer) Encode(_ context.Context, _ connect.Target, _ *connect.Schema, value any) ([]byte, error) {
	return fmt.Appendf(nil, "%T", value), nil
}

func TestConvertersThatKnowAPlainValueGetItUnchanged(t *testing.T) {
	p := openPipeline(t, props{})
	p.cfg.Spec.Key.Class = convert.String().Class
	p.cfg.Spec.Header.Class = convert.SimpleHeader().Class
	p.key = connecttest.New(t, convert.String(), nil)
	p.value = typeNamer{}
	p.header = connecttest.New(t, convert.SimpleHeader(), nil)
	p.choosePlain()
	r := connect.Record{
		Key:     invoiceID{2026, 7},
		Value:   map[string]int{},
		Headers: []connect.Header{{Name: "age", Value: time.Minute}, {Name: "tags", Value: []string{"a"}}},
	}
	var out outgoing
	if _, _, failure := p.prepare(t.Context(), &r, &out); failure != nil {
		t.Fatal(failure)
	}
	got := fmt.Sprintf("%s %s %s %s", out.Key, out.Value, out.Headers[0].Value, out.Headers[1].Value)
	if want := `2026/7 map[string]int 1m0s ["a"]`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAValueThatContainsItselfIsABadRecord(t *testing.T) {
	withCluster(t, func(t *testing.T, r rig) {
		s := r.startSource(props{"errors.tolerance": "all", "errors.log.include.messages": "true"}, func(cfg *Config) {
			cfg.Spec.Value.New = func(connect.Env) (connect.Converter, error) {
				return connecttest.New(t, convert.String(), nil), nil
			}
		})
		loop := map[string]any{}
		loop["self"] = loop
		record := &connect.SourceRecord{Record: connect.Record{Topic: "orders", Value: loop}}
		check(t, s.task.Emit(t.Context(), record))

		var rejected error
		record.Rejected = func(err error) { rejected = err }
		check(t, s.task.Emit(t.Context(), record))
		if rejected == nil || !strings.Contains(rejected.Error(), `invalid value: field "self.self`) {
			t.Errorf("the record was rejected with %v", rejected)
		}
		check(t, s.emit("orders", "a"))
		check(t, s.stop())
		r.wantTopic("orders", "a")
	})
}

// BenchmarkPrepare shows what the search for plain values costs a record that has none: "encode" does not search, and
// "search" does nothing else.
func BenchmarkPrepare(b *testing.B) {
	row := &connect.Struct{Schema: &connect.Schema{Type: connect.TypeStruct}}
	for i := range 25 {
		value := []any{"some text value", int64(i), "other text", int32(i), true}[i%5]
		field := connect.Field{Name: fmt.Sprint("column", i), Schema: &connect.Schema{Type: convert.TypeOf(value)}}
		row.Schema.Fields = append(row.Schema.Fields, field)
		row.Values = append(row.Values, value)
	}
	r := connect.Record{Topic: "orders", Key: int64(1), ValueSchema: row.Schema, Value: row}
	converter := connecttest.New(b, convert.JSON(), props{"schemas.enable": "false"})
	p := &pipeline{key: converter, value: converter}
	var out outgoing
	ctx := b.Context()
	for name, run := range map[string]func(){
		"encode":  func() { p.encode(ctx, &r, &out) },
		"prepare": func() { p.prepare(ctx, &r, &out) },
		"search":  func() { p.normalizer.Record(&r) },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				run()
			}
		})
	}
}
