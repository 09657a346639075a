package datagen

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
)

func envOf(t *testing.T, pairs ...string) connect.Env {
	t.Helper()
	config := map[string]string{"kafka.topic": "t", "max.interval": "0", "random.seed": "1", "iterations": "5"}
	for i := 0; i < len(pairs); i += 2 {
		config[pairs[i]] = pairs[i+1]
	}
	return connecttest.Env(t, Plugins().Connectors[0].Config, config)
}

func generate(t *testing.T, from connecttest.Offsets, pairs ...string) ([]connect.SourceRecord, connecttest.Offsets) {
	t.Helper()
	s := connecttest.StartSource(t, Plugins().Connectors[0], envOf(t, pairs...), from)
	records, err := s.Wait()
	if err != nil {
		t.Fatal(err)
	}
	return records, s.Offsets()
}

func texts(records []connect.SourceRecord) (all []string) {
	for _, r := range records {
		all = append(all, convert.ToString(r.Value))
	}
	return all
}

func field(avroType, args string) string {
	return record("R", "f", fmt.Sprintf(`{"type":%s,"arg.properties":{%s}}`, avroType, args))
}

func TestQuickstarts(t *testing.T) {
	shapes := map[string]string{
		"users":        "ksql.users registertime:INT64 userid:STRING regionid:STRING gender:STRING",
		"pageviews":    "ksql.pageviews viewtime:INT64 userid:STRING pageid:STRING",
		"orders":       "ksql.orders ordertime:INT64 orderid:INT32 itemid:STRING orderunits:FLOAT64 address:STRUCT",
		"stock_trades": "ksql.StockTrade side:STRING quantity:INT32 symbol:STRING price:INT32 account:STRING userid:STRING",
	}
	for name, q := range quickstarts() {
		records, _ := generate(t, nil, "quickstart", strings.ToUpper(name))
		for _, r := range records {
			_, err := convert.AppendJSON(nil, r.ValueSchema, r.Value)
			if err != nil || r.Key == nil || r.Key != r.Value.(*connect.Struct).Get(q.key) {
				t.Errorf("%s: key %v, %v", name, r.Key, err)
			}
		}
		shape := records[4].ValueSchema.Name
		for _, f := range records[4].ValueSchema.Fields {
			shape += fmt.Sprintf(" %s:%s", f.Name, f.Schema.Type)
		}
		if want, ok := shapes[name]; ok && shape != want {
			t.Errorf("got  %s\nwant %s", shape, want)
		}
	}
}

func TestARestartContinuesTheSequence(t *testing.T) {
	schema := record("R", "n", counting("long", 10, 5), "list", listOf(counting("int", 0, 1), 0, 4), "s", `"string"`)
	whole, _ := generate(t, nil, "schema.string", schema, "iterations", "8")
	first, offsets := generate(t, nil, "schema.string", schema, "iterations", "3")
	rest, offsets := generate(t, offsets, "schema.string", schema, "iterations", "8", "random.seed", "")
	if got := texts(append(first, rest...)); !slices.Equal(got, texts(whole)) || len(got) != 8 {
		t.Errorf("got  %q\nwant %q", got, texts(whole))
	}
	h := rest[0].Headers
	if fmt.Sprint(h[0].Value, h[1].Value, h[2].Value) != "1 0 3" || rest[0].Key != nil || !rest[0].KeySchema.Optional {
		t.Errorf("%+v", rest[0])
	}
	at := offsets[`{"task.id":0}`]
	if !strings.HasPrefix(at, `{"task.generation":2,"current.iteration":8,"random.seed":`) {
		t.Error(offsets)
	}
	if more, _ := generate(t, offsets, "schema.string", schema, "iterations", "8"); len(more) > 0 {
		t.Error("a finished task wrote more records")
	}
	other, _ := generate(t, nil, "schema.string", schema, "iterations", "8", "task.id", "1")
	if slices.Equal(texts(other), texts(whole)) {
		t.Error("two tasks have the same sequence")
	}
}

func TestAnnotations(t *testing.T) {
	file := filepath.Join(t.TempDir(), "options.json")
	os.WriteFile(file, []byte("\ufeff\"x\"\r\n\"y\"\r\n"), 0o600)
	values := func(schema, n string) (all []string) {
		records, _ := generate(t, nil, "schema.string", schema, "iterations", n)
		for _, r := range records {
			all = append(all, convert.ToString(r.Value.(*connect.Struct).Values[0]))
		}
		return all
	}
	for schema, want := range map[string]string{ // in order
		field(`"int"`, `"iteration":{"start":1,"restart":4}`):                       "1 2 3 1 2",
		field(`"long"`, `"iteration":{"start":10,"restart":4,"step":-4}`):           "10 6 8 10 6",
		field(`"int"`, `"iteration":{"start":0,"restart":3,"initial":2}`):           "2 0 1 2 0",
		field(`"double"`, `"iteration":{"start":0,"step":0.1}`):                     "0.0 0.1 0.2 0.3 0.4",
		field(`"boolean"`, `"iteration":{"start":false}`):                           "false true false true false",
		field(`"string"`, `"iteration":{"start":8},"prefix":"<","suffix":">"`):      "<8> <9> <10> <11> <12>",
		field(`"boolean"`, `"odds":1`) + ` // a "comment"` + "\n/* and another */ ": "true true true true true",
	} {
		if got := strings.Join(values(schema, "5"), " "); got != want {
			t.Errorf("%s: got %s, want %s", schema, got, want)
		}
	}
	for schema, want := range map[string]string{ // as a set
		field(`"int"`, `"range":{"min":-1,"max":2}`):                         "-1 0 1",
		field(`"string"`, `"regex":"a//(b|cd)?"`):                            "a// a//b a//cd",
		field(`"string"`, `"options":{"file":"`+file+`","encoding":"json"}`): "x y",
		field(`"enum","name":"E","symbols":["A","B"]`, ``):                   "A B",
		field(`"bytes","logicalType":"decimal","precision":3,"scale":2`,
			`"range":{"min":-0.01,"max":0.02}`): "-0.01 0.00 0.01",
		field(`"fixed","name":"F","size":4,"logicalType":"decimal","precision":3,"scale":0`,
			`"range":{"min":-1,"max":1}`): "-1 0",
		field(`"map","values":`+oneOf("v"), `"length":3,"keys":{"options":["k"]}`):  "{k=v}",
		field(`"array","items":["null","int"]`, `"options":[[1,null],[{"int":2}]]`): "[1, null] [2]",
		record("R", "f", `["null",`+oneOf("s")+`]`):                                 "null s",
	} {
		if got := strings.Join(slices.Compact(slices.Sorted(slices.Values(values(schema, "60")))), " "); got != want {
			t.Errorf("%s: got %s, want %s", schema, got, want)
		}
	}
}

func TestStringsMatchTheirExpression(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for expr, length := range map[string]int{
		`[a-z]+@\w{2,}\.(com|org)`: 40, `^(ab|c)*$`: 9, `[^a]\d{3}-.{1,9}`: 10, `(x*)*é[α-ω]?`: 7, `(a?){5}b+`: 8,
	} {
		p, err := newPattern(expr)
		if err != nil {
			t.Fatal(err)
		}
		re := regexp.MustCompile("^(?:" + expr + ")$")
		seen := map[string]bool{}
		for range 100 {
			text := p.generate(nil, random, length)
			seen[string(text)] = true
			if !re.Match(text) || utf8.RuneCount(text) != length {
				t.Fatalf("%s: %q", expr, text)
			}
		}
		if len(seen) < 2 {
			t.Errorf("%s: only %q", expr, slices.Collect(maps.Keys(seen)))
		}
	}
}

// Confluent's connector ignores these annotations, so schemas in use have them.
func TestIgnoredAnnotationsAreWarnings(t *testing.T) {
	for want, schema := range map[string]string{
		`"rnage"`:                 field(`"int"`, `"rnage":{}`),
		"inside the field's type": record("R", "f", `"int","arg.properties":{}`),
	} {
		problems := Plugins().Connectors[0].Validate(t.Context(), envOf(t, "schema.string", schema))
		if len(problems) != 1 || !problems[0].Warning || !strings.Contains(problems[0].Message, want) {
			t.Fatalf("got %+v, want a warning with %s", problems, want)
		}
		if records, _ := generate(t, nil, "schema.string", schema); len(records) != 5 {
			t.Errorf("%s: %d records", schema, len(records))
		}
	}
}

func TestInvalidConfigs(t *testing.T) {
	for want, pairs := range map[string][]string{
		"exactly one of":          {"quickstart", "users", "schema.string", "{}"},
		`no field "x"`:            {"quickstart", "users", "schema.keyfield", "x"},
		"no such file":            {"schema.filename", filepath.Join(t.TempDir(), "missing")},
		"line 2":                  {"schema.string", "{\n,}"},
		"must be a record":        {"schema.string", `"int"`},
		"recursive":               {"schema.string", record("R", "f", `["null","R"]`)},
		"field f: range: min":     {"schema.string", field(`"int"`, `"range":{"min":1,"max":1}`)},
		"max must be a 32-bit":    {"schema.string", field(`"int"`, `"range":{"max":9999999999}`)},
		"option 2 is not a valid": {"schema.string", field(`"int"`, `"options":[1,"2"]`)},
		"cannot be combined":      {"schema.string", field(`"int"`, `"options":[1],"range":{}`)},
		"step must lead":          {"schema.string", field(`"int"`, `"iteration":{"start":0,"restart":5,"step":-1}`)},
		"length must be":          {"schema.string", field(`"string"`, `"length":2000000`)},
		"field f: regex: ":        {"schema.string", field(`"string"`, `"regex":"(?=a)"`)},
	} {
		got := fmt.Sprint(Plugins().Connectors[0].Validate(t.Context(), envOf(t, pairs...)))
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	huge := record("R", "f", listOf(listOf(listOf(`"int"`, 1000, 1001), 1000, 1001), 1000, 1001))
	_, err := connecttest.StartSource(t, Plugins().Connectors[0], envOf(t, "schema.string", huge), nil).Wait()
	if !strings.Contains(fmt.Sprint(err), "record too large") {
		t.Error(err)
	}
}
