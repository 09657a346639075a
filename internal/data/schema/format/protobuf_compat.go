package format

import (
	"slices"
	"strings"

	pr "google.golang.org/protobuf/reflect/protoreflect"
)

// CanRead compares the messages of two files by name, and their fields by number. It follows
// fields into imported messages.
func (p *Protobuf) CanRead(writer Schema) []Incompatibility {
	w, ok := writer.(*Protobuf)
	if !ok {
		return otherType()
	}
	c := protoComparison{seen: map[pr.FullName]bool{}}
	if p.file.Package() != w.file.Package() {
		c.add("PACKAGE_CHANGED", "/", "the reader's package is %q and the writer's is %q", p.file.Package(),
			w.file.Package())
		return c.result()
	}
	c.messages(p.file.Messages(), w.file.Messages())
	for i := 0; i < len(c.queue); i++ {
		c.message(c.queue[i][0], c.queue[i][1])
	}
	return c.result()
}

type protoComparison struct {
	findings
	seen  map[pr.FullName]bool
	queue [][2]pr.MessageDescriptor // the reader's and the writer's
}

func (c *protoComparison) enqueue(r, w pr.MessageDescriptor) {
	if !c.seen[w.FullName()] {
		c.seen[w.FullName()] = true
		c.queue = append(c.queue, [2]pr.MessageDescriptor{r, w})
	}
}

func byName(list pr.MessageDescriptors) map[pr.Name]pr.MessageDescriptor {
	index := map[pr.Name]pr.MessageDescriptor{}
	for _, m := range each(list) {
		index[m.Name()] = m
	}
	return index
}

func byNumber(m pr.MessageDescriptor) map[pr.FieldNumber]pr.FieldDescriptor {
	index := map[pr.FieldNumber]pr.FieldDescriptor{}
	for _, f := range each(m.Fields()) {
		index[f.Number()] = f
	}
	return index
}

func (c *protoComparison) messages(readers, writers pr.MessageDescriptors) {
	index := byName(readers)
	for _, w := range each(writers) {
		switch r := index[w.Name()]; {
		case w.IsMapEntry():
		case r == nil:
			c.add("MESSAGE_REMOVED", string(w.FullName()), "the reader's schema lacks a message of the writer's")
		default:
			c.enqueue(r, w)
		}
	}
}

func (c *protoComparison) message(r, w pr.MessageDescriptor) {
	c.messages(r.Messages(), w.Messages())
	readers := byNumber(r)
	writers := byNumber(w)
	for _, wf := range each(w.Fields()) {
		rf := readers[wf.Number()]
		at := string(wf.FullName())
		if rf != nil {
			c.field(rf, wf, at)
		} else if wf.Cardinality() == pr.Required {
			c.add("REQUIRED_FIELD_REMOVED", at, "the reader's schema lacks a required field of the writer's")
		}
	}
	for _, o := range each(w.Oneofs()) {
		// A oneof may be renamed, dissolved or removed as a whole.
		missing := slices.DeleteFunc(each(o.Fields()), func(f pr.FieldDescriptor) bool {
			return readers[f.Number()] != nil
		})
		if len(missing) > 0 && !o.IsSynthetic() &&
			(len(missing) < o.Fields().Len() || r.Oneofs().ByName(o.Name()) != nil) {
			c.add("ONEOF_FIELD_REMOVED", string(missing[0].FullName()),
				"the reader's schema lacks a field of the writer's oneof %s", o.Name())
		}
	}
	for _, rf := range each(r.Fields()) {
		wf := writers[rf.Number()]
		if rf.Cardinality() == pr.Required && (wf == nil || wf.Cardinality() != pr.Required) {
			c.add("REQUIRED_FIELD_ADDED", string(rf.FullName()), "the reader requires a field that the writer does not")
		}
	}
	for _, o := range each(r.Oneofs()) {
		moved := 0
		origins := map[pr.OneofDescriptor]bool{}
		for _, rf := range each(o.Fields()) {
			if wf := writers[rf.Number()]; wf != nil && realOneof(wf) == nil {
				moved++
			} else if wf != nil {
				origins[realOneof(wf)] = true
			}
		}
		if moved > 1 {
			c.add("MULTIPLE_FIELDS_MOVED_TO_ONEOF",
				string(o.FullName()), "the writer can set several fields of the reader's oneof")
		} else if moved+len(origins) > 1 {
			c.add("FIELD_MOVED_TO_EXISTING_ONEOF",
				string(o.FullName()), "the writer can set several fields of the reader's oneof")
		}
	}
}

// wireClass is equal for scalar types that can read each other.
func wireClass(k pr.Kind) string {
	switch k {
	case pr.Int32Kind, pr.Int64Kind, pr.Uint32Kind, pr.Uint64Kind, pr.BoolKind, pr.EnumKind:
		return "varint"
	case pr.Sint32Kind, pr.Sint64Kind:
		return "zigzag"
	case pr.StringKind, pr.BytesKind:
		return "bytes"
	}
	return strings.TrimPrefix(k.String(), "s") // sfixed32 and sfixed64
}

func (c *protoComparison) field(r, w pr.FieldDescriptor, at string) {
	changed := func(kind string) {
		c.add(kind, at, "the reader's type %s cannot read the writer's type %s", protoType(r), protoType(w))
	}
	switch {
	case r.IsMap() && w.IsMap():
		c.field(r.MapKey(), w.MapKey(), at)
		c.field(r.MapValue(), w.MapValue(), at)
	case (r.Message() == nil) != (w.Message() == nil):
		changed("FIELD_KIND_CHANGED")
	case wireClass(r.Kind()) != wireClass(w.Kind()):
		changed("FIELD_SCALAR_KIND_CHANGED")
	case r.Message() != nil && r.Message().FullName() != w.Message().FullName():
		changed("FIELD_NAMED_TYPE_CHANGED")
	case r.Message() != nil:
		c.enqueue(r.Message(), w.Message())
	case r.IsList() && w.Cardinality() == pr.Optional && !w.HasOptionalKeyword():
		// A field without a label may become repeated. The reverse cannot read packed values.
	case r.IsList() != w.IsList() && wireClass(r.Kind()) != "bytes":
		c.add("FIELD_NUMERIC_LABEL_CHANGED", at, "a numeric field is repeated in only one of the schemas")
	}
}
