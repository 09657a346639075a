package sql

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// RecordFormats are the formats other than plain JSON and text that the last records of a topic have. One record is
// enough to count, because the others may be the stray ones.
type RecordFormats struct {
	HasValues                  bool // there are records other than tombstones
	KeySchema, ValueSchema     bool // Avro, Protobuf or JSON Schema
	KeyEnvelope, ValueEnvelope bool
	KeySize                    int // of the binary integers that are the keys of a table, or 0
}

// WritesValues reports whether a statement that changes rows writes more than tombstones.
func (q *Query) WritesValues() bool { return q.change.Kind != syntax.Delete }

// TargetFormats reads the last records of the topic that a statement writes.
func (q *Query) TargetFormats(ctx context.Context, source Source) (found RecordFormats, _ error) {
	keyKind := value.Null
	if t := q.KeyedTarget(); t != nil && len(t.PrimaryKey) == 1 {
		c, _ := t.column(syntax.Name{Text: t.PrimaryKey[0], Quoted: true})
		typ, _ := value.ParseType(c.Type) // checkSupported has accepted it
		keyKind = typ.Kind
	}
	d := decode.New(q.options.Registry, q.Target)
	add := func(r *kgo.Record) error {
		found.HasValues = found.HasValues || r.Value != nil
		key, err := d.Key(r, keyKind)
		found.KeySchema = found.KeySchema || hasSchemaID(r, decode.KeyPart, key, err)
		found.KeyEnvelope = found.KeyEnvelope || key.Format == decode.Envelope
		if key.Format == decode.Binary && keyKind == value.Bigint {
			found.KeySize = len(r.Key)
		}
		row, err := d.Value(r)
		found.ValueSchema = found.ValueSchema || hasSchemaID(r, decode.ValuePart, row, err)
		found.ValueEnvelope = found.ValueEnvelope || row.Format == decode.Envelope
		return nil
	}
	// The tail may have only tombstones, or the markers of transactions.
	for _, offsets := range []int64{shortTail, longTail} {
		if err := readTail(ctx, source, q.Target, offsets, add); err != nil {
			return found, fmt.Errorf("cannot read the last records of topic %s: %w", q.Target, err)
		}
		if found.HasValues {
			break
		}
	}
	return found, nil
}

// hasSchemaID reports whether a serializer has written a key or value, given the result of decoding it.
func hasSchemaID(r *kgo.Record, part decode.Part, p decode.Payload, err error) bool {
	const longSize = 8 // a number of LongSerializer can start like a schema ID
	if errors.Is(err, decode.ErrNoRegistry) && len(part.Of(r)) == longSize {
		return false
	}
	return p.Format == decode.Avro || p.Format == decode.Protobuf || p.Format == decode.JSONSchema ||
		err != nil && decode.IsTemporary(requireSchema(r, part, err))
}
