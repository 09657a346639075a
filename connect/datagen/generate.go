package datagen

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/codec"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/text/textfile"
)

// The limits of one record.
const (
	maxBytes    = 8 << 20
	maxElements = 100_000 // of all its arrays and maps
)

// A node appends a random value in Avro's binary encoding.
type node func(dst []byte) []byte

// generator makes the records of one task.
type generator struct {
	host      connect.Host
	root      node
	decode    codec.Decoder
	key       int // the position of the key's field, or -1
	keySchema *connect.Schema

	pcg      rand.PCG
	random   *rand.Rand
	counters []int64 // how many values each iteration has produced
	elements int     // of the current record
	size     int     // of the last record
	compiled map[*format.Avro]node
	warnings []connect.Problem // about the annotations that are ignored
	property string            // that names the schema
}

// newGenerator compiles the schema that the config names. Its error is a connect.Problem.
func newGenerator(env connect.Env) (*generator, error) {
	c := env.Config
	sources := slices.DeleteFunc([]string{"quickstart", "schema.string", "schema.filename"}, func(name string) bool {
		return c.String(name) == ""
	})
	if len(sources) != 1 {
		return nil, connect.Problem{
			Property: "quickstart",
			Message:  "exactly one of quickstart, schema.string and schema.filename must be set",
		}
	}
	property := sources[0]
	text := c.String(sources[0])
	key := c.String("schema.keyfield")
	switch property {
	case "quickstart":
		q := quickstarts()[text]
		text = q.schema()
		key = cmp.Or(key, q.key)
	case "schema.filename":
		data, err := connect.ReadFile(env.Host, text)
		if err == nil {
			data, err = textfile.Decode(data)
		}
		text = string(data)
		if err != nil {
			return nil, connect.Problem{Property: property, Message: err.Error()}
		}
	}
	g := &generator{host: env.Host, compiled: map[*format.Avro]node{}, key: -1, property: property}
	g.random = rand.New(&g.pcg) //nolint:gosec // test data
	schema, err := g.parse(text)
	if err != nil {
		return nil, connect.Problem{Property: property, Message: "invalid schema: " + err.Error()}
	}
	g.keySchema = (&connect.Schema{Type: connect.TypeString, Optional: true})
	if key == "" {
		return g, nil
	}
	if g.key = slices.IndexFunc(schema.Fields, func(f format.AvroField) bool { return f.Name == key }); g.key < 0 {
		return nil, connect.Problem{
			Property: "schema.keyfield",
			Message:  fmt.Sprintf("the schema has no field %q", key),
		}
	}
	g.keySchema = nil // derived from the first record
	return g, nil
}

func (g *generator) parse(text string) (*format.Avro, error) {
	// Avro's parser for Java allows comments.
	text = regexp.MustCompile(`(?s)"(?:[^"\\]|\\.)*"|//[^\n]*|/\*.*?\*/`).
		ReplaceAllStringFunc(text, func(token string) string {
			if token[0] == '"' {
				return token
			}
			return " " + strings.Repeat("\n", strings.Count(token, "\n"))
		})
	if err := textfile.CheckJSON([]byte(text)); err != nil {
		return nil, err
	}
	schema, err := format.ParseAvro(text, nil)
	if err != nil {
		return nil, err
	}
	if schema.Type != "record" {
		return nil, errors.New("the top-level type must be a record")
	}
	defaults, _ := connect.ConfigDef{
		{Name: "scrub.invalid.names"},
		{Name: "ignore.default.for.nullables"},
		{Name: "connect.meta.data", Default: "true"},
		{Name: "enhanced.avro.schema.support"},
		{Name: "ottla.logical.type.names"},
	}.Parse(nil)
	if g.decode, err = codec.Avro(defaults).Decoder(schema); err != nil { // it rejects recursion, which compile relies on
		return nil, err
	}
	g.root, err = g.compile(schema)
	return schema, err
}

// next sets the key and value of the record that a seed stands for, and returns the next seed.
func (g *generator) next(seed int64, r *connect.Record) (_ int64, err error) {
	g.pcg.Seed(uint64(seed), 0)
	g.elements = 0
	data := g.root(make([]byte, 0, g.size)) // the value keeps parts of it
	g.size = len(data)
	if g.exceeded(data) {
		return 0, fmt.Errorf(
			"record too large: the limits are %d bytes and %d elements; lower the lengths in the schema",
			maxBytes, maxElements)
	}
	if r.ValueSchema, r.Value, err = g.decode(data); err != nil {
		return 0, err
	}
	if g.keySchema == nil { // the key has the field's type, but not its doc or default
		g.keySchema = r.ValueSchema.Fields[g.key].Schema.Clone()
		g.keySchema.Doc = ""
		g.keySchema.Default = nil
	}
	r.KeySchema = g.keySchema
	if g.key >= 0 {
		r.Key = r.Value.(*connect.Struct).Values[g.key]
	}
	return g.random.Int64(), nil
}

func (g *generator) exceeded(dst []byte) bool { return len(dst) > maxBytes || g.elements > maxElements }

// compile returns the node of a type. A named type has one node, and so one counter.
func (g *generator) compile(a *format.Avro) (n node, err error) {
	if n = g.compiled[a]; n != nil {
		return n, nil
	}
	args, err := g.annotations(a.Props.Get("arg.properties"))
	if err == nil {
		n, err = g.annotated(a, args)
	}
	g.compiled[a] = n
	return n, err
}

// warn reports an annotation that has no effect, here as in Confluent's connector.
func (g *generator) warn(text string) {
	const maxWarnings = 10
	p := (connect.Problem{Property: g.property, Message: text, Warning: true})
	if len(g.warnings) < maxWarnings && !slices.Contains(g.warnings, p) {
		g.warnings = append(g.warnings, p)
	}
}

func (g *generator) annotations(v any) (format.Object, error) {
	args, ok := v.(format.Object)
	if !ok && v != nil {
		return nil, errors.New("arg.properties and its keys must be objects")
	}
	for _, m := range args {
		if !slices.Contains(
			[]string{"options", "iteration", "range", "length", "regex", "prefix", "suffix", "keys", "odds"}, m.Name,
		) {
			g.warn(fmt.Sprintf("unknown annotation %.40q in arg.properties: it is ignored", m.Name))
		}
		for _, exclusive := range []string{"options", "iteration"} {
			if args.Get(exclusive) != nil && m.Name != exclusive &&
				slices.Contains([]string{"iteration", "range", "length", "regex"}, m.Name) {
				return nil, fmt.Errorf("%s cannot be combined with %s", exclusive, m.Name)
			}
		}
	}
	return args, nil
}

func (g *generator) annotated(a *format.Avro, args format.Object) (node, error) {
	switch {
	case args.Get("options") != nil:
		return g.options(a, args.Get("options"))
	case args.Get("iteration") != nil:
		return g.iteration(a, args)
	}
	switch a.Type {
	case "record":
		return g.record(a)
	case "array", "map":
		return g.collection(a, args)
	case "union":
		return g.union(a)
	}
	return g.scalar(a, args)
}

func (g *generator) record(a *format.Avro) (_ node, err error) {
	fields := make([]node, len(a.Fields))
	for i, f := range a.Fields {
		if f.Props.Get("arg.properties") != nil {
			g.warn(fmt.Sprintf(
				`field %s: arg.properties is ignored; move it inside the field's type, as in {"type": {"type": "int", "arg.properties": …}}`,
				f.Name))
		}
		if fields[i], err = g.compile(f.Type); err != nil {
			return nil, fmt.Errorf("field %s: %w", f.Name, err)
		}
	}
	return func(dst []byte) []byte {
		for i := 0; i < len(fields) && !g.exceeded(dst); i++ {
			dst = fields[i](dst)
		}
		return dst
	}, nil
}

// union generates each of a union's types with the same probability.
func (g *generator) union(a *format.Avro) (_ node, err error) {
	if len(a.Branches) == 0 {
		return nil, errors.New("a union has no types")
	}
	branches := make([]node, len(a.Branches))
	for i, b := range a.Branches {
		if branches[i], err = g.compile(b); err != nil {
			return nil, err
		}
	}
	return func(dst []byte) []byte {
		i := g.random.IntN(len(branches))
		return branches[i](binary.AppendVarint(dst, int64(i)))
	}, nil
}

// collection generates an array or a map. A map drops an entry whose key it has already.
func (g *generator) collection(a *format.Avro, args format.Object) (node, error) {
	length, err := lengthOf(args)
	if err != nil {
		return nil, err
	}
	element, err := g.compile(a.Elem)
	if err != nil {
		return nil, err
	}
	var key node
	if a.Type == "map" {
		keys, err := g.annotations(args.Get("keys"))
		if err == nil {
			key, err = g.annotated(&format.Avro{Type: "string"}, keys)
		}
		if err != nil {
			return nil, fmt.Errorf("keys: %w", err)
		}
	}
	return func(dst []byte) []byte {
		seen := map[string]bool{}
		for n := length.draw(g.random); n > 0 && !g.exceeded(dst); n-- {
			g.elements++
			start := len(dst)
			dst = binary.AppendVarint(dst, 1)
			if key != nil { // a block of one element
				dst = key(dst)
				if seen[string(dst[start:])] {
					dst = dst[:start]
					continue
				}
				seen[string(dst[start:])] = true
			}
			dst = element(dst)
		}
		return append(dst, 0)
	}, nil
}
