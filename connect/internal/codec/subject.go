package codec

import (
	"maps"
	"regexp"
	"slices"

	pr "google.golang.org/protobuf/reflect/protoreflect"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/schema/format"
)

// A connector's defaults can ask for another form of a schema than the converter's own defaults.
// Subjects that were written in the converter's form must keep working, so unless the user has
// chosen the form, it depends on the subject.

// Subject is what a registry has under the name to which a schema is to be added.
type Subject struct {
	IsKey bool
	// Latest is the latest version and Text its text. Latest is nil if the subject is new.
	Latest format.Schema
	Text   string
	// Forward is set if the subject is new and its compatibility level is FORWARD.
	Forward bool
}

// DependsOnSubject reports whether the schema to register must come from Candidates.
func (c Codec) DependsOnSubject() bool {
	switch c := c.codec.(type) {
	case protoCodec:
		return c.impliedOptionals || c.impliedTypeNames
	case jsonCodec:
		return c.impliedClosed
	}
	return false
}

// Candidates returns the texts that can stand for s in a subject, the best one first. Describe must
// have accepted s.
func (c Codec) Candidates(s *connect.Schema, subject Subject) []string {
	switch c := c.codec.(type) {
	case protoCodec:
		return slices.Compact(c.candidates(s, subject))
	case jsonCodec:
		return slices.Compact(c.candidates(s, subject))
	}
	return []string{textOf(c.codec, s)}
}

// Equivalent reports whether two schemas are read as the same Connect schema, which for Protobuf includes the numbers
// of the fields.
func (c Codec) Equivalent(a, b format.Schema) bool {
	first := readSchema(c.codec, a)
	return first != nil && first.Equal(readSchema(c.codec, b))
}

// readSchema returns the Connect schema of a JSON Schema or of the first message in a Protobuf file, or else nil.
func readSchema(c codec, source format.Schema) (s *connect.Schema) {
	var err error
	switch c := c.(type) {
	case protoCodec:
		r := protoReader{protoCodec: c, source: source.(*format.Protobuf)}
		if messages := r.source.File().Messages(); messages.Len() > 0 {
			s, _, err = r.message(messages.Get(0), nil, c.rawPrimitives)
		}
	case jsonCodec:
		r := jsonReader{jsonCodec: c, source: source.(*format.JSON)}
		s, err = r.read(r.source.Compiled)
	}
	if err != nil {
		return nil
	}
	return s
}

func textOf(c codec, s *connect.Schema) string {
	text, _, _ := c.describe(s) // whether it fails does not depend on the form
	return text
}

// candidates adds the label optional also to the existing fields of a value, which changes nothing
// for their readers but the nulls. A key gets no new version, because its schema ID decides the
// partition. An existing field gets no logical type, because readers have stored it as it was.
func (c protoCodec) candidates(s *connect.Schema, subject Subject) []string {
	plain := c
	plain.optionals = c.optionals && !c.impliedOptionals
	plain.typeNames = c.typeNames && !c.impliedTypeNames

	c.marksDefaults = c.typeNames && !subject.IsKey
	if latest, ok := subject.Latest.(*format.Protobuf); ok {
		c.withoutPresence = map[protoField]bool{}
		c.withoutTypeName = map[protoField]bool{}
		eachField(latest.File().Messages(), func(f pr.FieldDescriptor) {
			id := protoField{string(f.Parent().Name()), string(f.Name())}
			c.withoutPresence[id] = c.impliedOptionals && subject.IsKey && !f.HasPresence()
			params := slices.Collect(maps.Keys(latest.FieldParameters(f)))
			hasType := slices.Contains(params, typeNameParameter) || slices.ContainsFunc(params, isDebeziumParameter)
			c.withoutTypeName[id] = c.impliedTypeNames && !hasType
		})
	}
	return []string{textOf(c, s), textOf(plain, s)}
}

func eachField(messages pr.MessageDescriptors, visit func(pr.FieldDescriptor)) {
	for i := range messages.Len() {
		m := messages.Get(i)
		for j := range m.Fields().Len() {
			visit(m.Fields().Get(j))
		}
		eachField(m.Messages(), visit)
	}
}

// candidates closes the objects of a new subject of values. Backward compatibility lets only a
// closed object get a property, and forward compatibility only an open one.
func (c jsonCodec) candidates(s *connect.Schema, subject Subject) []string {
	open := c
	open.open = true
	tree, _ := format.ParseTree(subject.Text) // nil if the subject is new
	latest := objectOf(tree)
	isOpen := subject.Latest != nil && latest.Get("additionalProperties") != false
	if subject.IsKey || subject.Forward || isOpen {
		return []string{textOf(open, s)}
	}
	closed, _ := c.schema(s, -1) // Describe has accepted s
	return []string{
		textOf(c, s),
		string(format.AppendTree(nil, withRemovedProperties(closed, latest))),
		textOf(open, s),
	}
}

// objectOf returns a JSON Schema without the oneOf that makes it optional.
func objectOf(tree any) format.Object {
	o, _ := tree.(format.Object)
	if branches, _ := o.Get("oneOf").([]any); len(branches) == 2 {
		o, _ = branches[1].(format.Object)
	}
	return o
}

// withRemovedProperties returns a schema that also accepts the properties that only earlier, a former
// version, has. A closed object that loses a property is not backward compatible. They become
// pattern properties, which readers do not take for fields.
func withRemovedProperties(schema, earlier format.Object) format.Object {
	out := slices.Clone(schema)
	for i, member := range out {
		switch value := member.Value.(type) {
		case []any:
			if member.Name == "oneOf" && len(value) == 2 {
				out[i].Value = []any{value[0], withRemovedProperties(objectOf(value[1]), earlier)}
			}
		case format.Object:
			if member.Name != "properties" {
				continue
			}
			former, _ := earlier.Get("properties").(format.Object)
			properties := slices.Clone(value)
			for j, p := range properties {
				own, _ := p.Value.(format.Object)
				properties[j].Value = withRemovedProperties(own, objectOf(former.Get(p.Name)))
			}
			out[i].Value = properties
		}
	}
	if removed := removedProperties(schema, earlier); len(removed) > 0 {
		return out.With("patternProperties", removed)
	}
	return out
}

// removedProperties returns the pattern properties for what earlier accepts and schema does not.
func removedProperties(schema, earlier format.Object) format.Object {
	properties, isStruct := schema.Get("properties").(format.Object)
	if !isStruct {
		return nil
	}
	pattern := func(name string) string { return "^" + regexp.QuoteMeta(name) + "$" }
	patterns, _ := earlier.Get("patternProperties").(format.Object)
	patterns = slices.Clone(patterns)
	former, _ := earlier.Get("properties").(format.Object)
	for _, p := range former {
		patterns = patterns.With(pattern(p.Name), p.Value)
	}
	return slices.DeleteFunc(patterns, func(removed format.Member) bool {
		return slices.ContainsFunc(properties, func(p format.Member) bool { return pattern(p.Name) == removed.Name })
	})
}
