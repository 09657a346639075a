package schema

import (
	"bytes"
	"cmp"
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
	source, _ := writer.source.(*format.Avro)
	written := selfContained{}.text(source)
	if bytes.Equal(written, selfContained{}.text(root)) {
		return r.Decode, nil
	}

	// The library resolves a record, and encodes it with this schema for Decode.
	from, fromErr := parseUnconverted(written)
	to, toErr := parseUnconverted(selfContained{ofReader: true}.text(root))
	plain, plainErr := avro.Parse(string(selfContained{plain: true}.text(root)))
	if err := cmp.Or(toErr, fromErr, plainErr); err != nil {
		return nil, err
	}
	resolved, err := avro.Resolve(from, to)
	if err != nil {
		return nil, err
	}
	return func(data []byte) ([]byte, *decode.Schema, error) {
		var v any
		rest, err := resolved.Decode(data, &v, avro.TaggedUnions())
		if err = cmp.Or(err, checkTrailing(len(rest))); err == nil {
			data, err = plain.Encode(v)
		}
		if err != nil {
			return nil, nil, err
		}
		return r.avro.node.decode(data)
	}, nil
}

// parseUnconverted parses a schema so that the library decodes logical types as the numbers and bytes that store them.
func parseUnconverted(text []byte) (*avro.Schema, error) {
	var bare []avro.SchemaOpt
	for _, name := range []string{
		"decimal", "big-decimal", "date", "duration", "uuid", "time-millis", "time-micros", "timestamp-millis",
		"timestamp-micros", "timestamp-nanos",
		"local-timestamp-millis", "local-timestamp-micros", "local-timestamp-nanos",
	} {
		bare = append(bare, avro.CustomType{LogicalType: name})
	}
	return avro.Parse(string(text), bare...)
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
