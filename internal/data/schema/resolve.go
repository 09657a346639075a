package schema

import (
	"fmt"

	"github.com/twmb/avro"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/format"
)

// Resolve returns a function like Decode that reads the data of another schema as if it had this schema. If this Avro
// schema has added the field currency with the default "EUR", older records then have that value. Only Avro defines
// such a resolution, so for the other formats the result is the writer's Decode.
func (r *Registered) Resolve(writer *Registered) (func(data []byte) ([]byte, *decode.Schema, error), error) {
	root, isAvro := r.source.(*format.Avro)
	if !isAvro || writer.avro == nil || writer.avro.root.Type == "bytes" { // top-level bytes have no length
		return writer.Decode, nil
	}
	s, err := parseAvro(format.AppendTree(nil, selfContained(root, map[*format.Avro]bool{}, true)))
	if err != nil {
		return nil, err
	}
	if s.reader, err = avro.Resolve(writer.avro.reader, s.reader); err != nil {
		return nil, err
	}
	return avroDecoder(root, s.read), nil
}

func withAliases(o format.Object, aliases []string) format.Object {
	if len(aliases) == 0 {
		return o
	}
	list := []any{}
	for _, alias := range aliases {
		list = append(list, alias)
	}
	return o.With("aliases", list)
}

// CheckCanRead returns the first reason why this schema cannot read the data of another one, or nil.
func (r *Registered) CheckCanRead(writer *Registered) error {
	if problems := r.source.CanRead(writer.source); len(problems) > 0 {
		return fmt.Errorf("%s (at %s)", problems[0].Description, problems[0].Path)
	}
	return nil
}

// Equal reports whether two schemas differ at most in their spelling.
func (r *Registered) Equal(other *Registered) bool {
	return r.source.Identity(false) == other.source.Identity(false)
}
