package format

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// Avro is an Avro schema or a part of one. A named type is one *Avro wherever it is used, so a
// recursive schema is a cycle. Unlike a codec's model, it keeps the order of attributes, which
// decides a schema's ID, and it accepts any default, because stored schemas may have invalid ones.
type Avro struct {
	Type     string // a primitive type, "record", "enum", "fixed", "array", "map" or "union"
	Name     string // the full name of a record, enum or fixed
	Doc      string
	Aliases  []string // full names
	Fields   []AvroField
	Symbols  []string
	Default  string // of an enum
	Size     int
	Elem     *Avro // of an array or map
	Branches []*Avro
	Props    Object // all other attributes

	imported bool // defined by a dependency
	isError  bool // a record that is spelled "error"
}

// AvroField is a field of a record.
type AvroField struct {
	Name, Doc, Order string
	Type             *Avro
	Default          any
	HasDefault       bool
	Aliases          []string
	Props            Object
}

// ParseAvro parses an Avro schema, which may use the named types of its dependencies.
func ParseAvro(text string, deps []Dependency) (*Avro, error) {
	p := avroParser{named: map[string]*Avro{}, importing: true}
	seen := map[string]bool{}
	for _, d := range deps {
		if seen[d.Text] {
			continue
		}
		seen[d.Text] = true
		if _, err := p.parseText(d.Text); err != nil {
			return nil, fmt.Errorf("reference %s: %w", d.Name, err)
		}
	}
	p.importing = false
	return p.parseText(text)
}

type avroParser struct {
	named     map[string]*Avro
	importing bool
	nameBytes int // see qualify
}

// maxAvroNameBytes limits the full names that a schema defines and uses. Each repeats its namespace.
const maxAvroNameBytes = 4 << 20

// qualify returns a full name, and counts it against maxAvroNameBytes.
func (p *avroParser) qualify(name, namespace string) (string, error) {
	full := qualify(name, namespace)
	p.nameBytes += len(full)
	if p.nameBytes > maxAvroNameBytes {
		return "", fmt.Errorf("schema too large: its full names have more than %d bytes", maxAvroNameBytes)
	}
	return full, nil
}

func (p *avroParser) parseText(text string) (*Avro, error) {
	tree, err := ParseTree(text)
	if err != nil {
		return nil, err
	}
	return p.parse(tree, "")
}

func avroPrimitive(name string) bool {
	return slices.Contains([]string{"null", "boolean", "int", "long", "float", "double", "bytes", "string"}, name)
}

func qualify(name, namespace string) string {
	if namespace == "" || strings.Contains(name, ".") {
		return strings.TrimPrefix(name, ".")
	}
	return namespace + "." + name
}

// SplitName splits a full name at its last dot.
func SplitName(full string) (namespace, name string) {
	i := strings.LastIndexByte(full, '.')
	return full[:max(i, 0)], full[i+1:]
}

func checkAvroName(what, name string) error {
	for i, c := range name {
		if c != '_' && !unicode.IsLetter(c) && (i == 0 || !unicode.IsDigit(c)) {
			return fmt.Errorf("illegal character %q in the %s %q", c, what, name)
		}
	}
	if name == "" {
		return fmt.Errorf("missing %s", what)
	}
	return nil
}

func (p *avroParser) parse(v any, namespace string) (*Avro, error) {
	switch v := v.(type) {
	case string:
		if avroPrimitive(v) {
			return &Avro{Type: v}, nil
		}
		full, err := p.qualify(v, namespace)
		if err != nil {
			return nil, err
		}
		if a := cmp.Or(p.named[full], p.named[v]); a != nil {
			return a, nil
		}
		return nil, fmt.Errorf("undefined type %q; define it first, or add a reference", v)
	case []any:
		return p.union(v, namespace)
	case Object:
		return p.object(v, namespace)
	}
	return nil, fmt.Errorf("a type must be a name, an object or an array, not %s", treeText(v))
}

func (p *avroParser) union(branches []any, namespace string) (*Avro, error) {
	a := &Avro{Type: "union"}
	seen := map[string]bool{}
	for _, e := range branches {
		b, err := p.parse(e, namespace)
		if err != nil {
			return nil, err
		}
		if b.Type == "union" {
			return nil, errors.New("a union directly contains a union")
		}
		name := cmp.Or(b.Name, b.Type)
		if seen[name] {
			return nil, fmt.Errorf("duplicate type %s in a union", name)
		}
		seen[name] = true
		a.Branches = append(a.Branches, b)
	}
	return a, nil
}

func (p *avroParser) object(o Object, namespace string) (a *Avro, err error) {
	a = &Avro{Type: o.String("type")}
	a.Props = o.without("type", "name", "namespace", "doc", "aliases", "fields", "symbols", "size", "items", "values")
	switch a.Type {
	case "":
		return nil, errors.New(`an object has no "type" that is a string`)
	case "array":
		a.Elem, err = p.parse(o.Get("items"), namespace)
	case "map":
		a.Elem, err = p.parse(o.Get("values"), namespace)
	case "record", "error", "enum", "fixed":
		if err = p.define(a, o, namespace); err != nil {
			err = fmt.Errorf("%s %s: %w", a.Type, a.Name, err)
		}
	default:
		if !avroPrimitive(a.Type) {
			return p.parse(a.Type, namespace)
		}
	}
	return a, err
}

func stringList(o Object, member string) ([]string, error) {
	v, present := o.Lookup(member)
	list, ok := v.([]any)
	out := make([]string, len(list))
	for i := 0; ok && i < len(list); i++ {
		out[i], ok = list[i].(string)
	}
	if present && !ok {
		return nil, fmt.Errorf("%q must be an array of strings", member)
	}
	return out, nil
}

func (p *avroParser) define(a *Avro, o Object, namespace string) (err error) {
	if s, ok := o.Get("namespace").(string); ok {
		namespace = s
	}
	if a.Name, err = p.qualify(o.String("name"), namespace); err != nil {
		return err
	}
	a.Doc = o.String("doc")
	a.imported = p.importing
	namespace, name := SplitName(a.Name)
	if err := checkAvroName("name", name); err != nil {
		return err
	}
	if old := p.named[a.Name]; old != nil && !old.imported || avroPrimitive(a.Name) {
		return errors.New("the name is already defined")
	}
	p.named[a.Name] = a
	if a.Aliases, err = stringList(o, "aliases"); err != nil {
		return err
	}
	for i, alias := range a.Aliases {
		if a.Aliases[i], err = p.qualify(alias, namespace); err != nil {
			return err
		}
	}
	switch a.Type {
	case "enum":
		return parseEnum(a, o)
	case "fixed":
		if a.Size = o.Int("size"); a.Size < 0 || fmt.Sprint(a.Size) != treeText(o.Get("size")) {
			return errors.New(`"size" must be an integer that is not negative`)
		}
		return nil
	}
	a.isError = a.Type == "error"
	a.Type = "record"
	return p.fields(a, o, namespace)
}

func parseEnum(a *Avro, o Object) (err error) {
	if a.Symbols, err = stringList(o, "symbols"); err != nil || o.Get("symbols") == nil {
		return errors.New(`"symbols" must be an array of strings`)
	}
	seen := map[string]bool{}
	for _, s := range a.Symbols {
		if err := checkAvroName("symbol", s); err != nil {
			return err
		}
		if seen[s] {
			return fmt.Errorf("duplicate symbol %s", s)
		}
		seen[s] = true
	}
	a.Default = o.String("default")
	a.Props = a.Props.without("default")
	if a.Default != "" && !seen[a.Default] {
		return fmt.Errorf("the default %s is not a symbol", a.Default)
	}
	return nil
}

func (p *avroParser) fields(a *Avro, o Object, namespace string) (err error) {
	list, ok := o.Get("fields").([]any)
	if !ok {
		return errors.New(`"fields" must be an array`)
	}
	seen := map[string]bool{}
	for _, e := range list {
		o, _ := e.(Object)
		f := AvroField{Name: o.String("name"), Doc: o.String("doc"), Order: strings.ToLower(o.String("order"))}
		if err := checkAvroName("field name", f.Name); err != nil {
			return err
		}
		if seen[f.Name] {
			return fmt.Errorf("duplicate field %s", f.Name)
		}
		if !slices.Contains([]string{"", "ascending", "descending", "ignore"}, f.Order) {
			return fmt.Errorf("field %s: invalid order %q", f.Name, f.Order)
		}
		if f.Type, err = p.parse(o.Get("type"), namespace); err == nil {
			f.Aliases, err = stringList(o, "aliases")
		}
		if err != nil {
			return fmt.Errorf("field %s: %w", f.Name, err)
		}
		f.Default, f.HasDefault = o.Lookup("default")
		f.Props = o.without("name", "type", "doc", "default", "order", "aliases")
		seen[f.Name] = true
		a.Fields = append(a.Fields, f)
	}
	return nil
}

// Text returns the schema with its attributes in the order in which Apache Avro for Java writes
// them. Normalization sorts the other attributes and the aliases.
func (a *Avro) Text(normalize bool) string {
	return treeText(avroPrinter{defined: map[*Avro]bool{}, normalize: normalize}.tree(a, ""))
}

// Resolved is like Text, but includes the definitions of the types from dependencies.
func (a *Avro) Resolved(normalize bool) string {
	return treeText(avroPrinter{defined: map[*Avro]bool{}, normalize: normalize, resolve: true}.tree(a, ""))
}

// Identity is the same as Text.
func (a *Avro) Identity(normalize bool) string { return a.Text(normalize) }

type avroPrinter struct {
	defined   map[*Avro]bool
	normalize bool
	resolve   bool
}

func relativeName(full, namespace string) string {
	if space, name := SplitName(full); space == namespace {
		return name
	}
	return full
}

func (p avroPrinter) tree(a *Avro, namespace string) any {
	o := Object{{"type", a.Type}}
	switch {
	case a.Name != "" && (a.imported && !p.resolve || p.defined[a]):
		return relativeName(a.Name, namespace)
	case a.Name != "":
		return p.definition(a, namespace)
	case a.Type == "union":
		list := []any{}
		for _, b := range a.Branches {
			list = append(list, p.tree(b, namespace))
		}
		return list
	case a.Type == "array":
		o = o.With("items", p.tree(a.Elem, namespace))
	case a.Type == "map":
		o = o.With("values", p.tree(a.Elem, namespace))
	case len(a.Props) == 0:
		return a.Type
	}
	return p.props(o, a.Props)
}

func (p avroPrinter) props(o, props Object) Object {
	if p.normalize {
		props = sortedTree(props).(Object)
	}
	return append(o, props...)
}

func (p avroPrinter) aliases(o Object, aliases []string, namespace string) Object {
	if len(aliases) == 0 {
		return o
	}
	if p.normalize {
		aliases = slices.Sorted(slices.Values(aliases))
	}
	var list []any
	for _, alias := range aliases {
		if namespace != "" && !strings.Contains(alias, ".") {
			alias = "." + alias
		}
		list = append(list, relativeName(alias, namespace))
	}
	return o.With("aliases", list)
}

func withText(o Object, name, value string) Object {
	if value == "" {
		return o
	}
	return o.With(name, value)
}

func (p avroPrinter) definition(a *Avro, outer string) Object {
	p.defined[a] = true
	namespace, name := SplitName(a.Name)
	o := Object{{"type", a.Type}, {"name", name}}
	if a.isError {
		o[0].Value = "error"
	}
	if namespace != outer {
		o = o.With("namespace", namespace)
	}
	o = withText(o, "doc", a.Doc)
	list := []any{}
	switch a.Type {
	case "fixed":
		o = o.With("size", a.Size)
	case "enum":
		for _, s := range a.Symbols {
			list = append(list, s)
		}
		o = withText(o.With("symbols", list), "default", a.Default)
	default:
		for _, f := range a.Fields {
			field := withText(Object{{"name", f.Name}, {"type", p.tree(f.Type, namespace)}}, "doc", f.Doc)
			if f.HasDefault {
				field = field.With("default", f.Default)
			}
			if f.Order != "ascending" {
				field = withText(field, "order", f.Order)
			}
			list = append(list, p.props(p.aliases(field, f.Aliases, ""), f.Props))
		}
		o = o.With("fields", list)
	}
	return p.aliases(p.props(o, a.Props), a.Aliases, namespace)
}
