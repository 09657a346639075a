package httpsink

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/google/uuid"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/logical"
	"ottla.dev/ottla/internal/data/change"
)

const idempotencyProperty = "ottla.idempotency.header"

func (s *settings) converts() bool { return s.cfg.String(logical.Property) != logical.Off }

// newConverter returns the converter of a task. An API gets no schema, so it could not read a decimal in base64, which
// lacks its scale. Debezium's numbers for dates and times are exact, and APIs rely on them.
func (s *settings) newConverter() *logical.Converter {
	return &logical.Converter{
		Selects: func(_ []string, schema *connect.Schema) bool {
			if kind := logical.KindOf(schema); kind == logical.Decimal || kind == logical.VariableDecimal {
				return s.converts() && !s.statesBase64
			}
			return s.cfg.String(logical.Property) == logical.All
		},
		Keys:          true,
		KeepsStandIns: !s.converts(),
	}
}

// convert returns a record as it is sent. A key with columns, which Java would write as Struct{id=1}, becomes the
// value of its only column, or else its JSON.
func (s *sink) convert(r *connect.SinkRecord) (*connect.SinkRecord, error) {
	var err error
	if s.converts() {
		if r, err = logical.ExactText(r); err != nil {
			return nil, err
		}
	}
	r, err = s.converter.Record(r)
	var values cdc.Values
	if err != nil || !s.converts() || values.Scalar(r.Key).Kind != change.Object {
		return r, err
	}
	out := new(*r)
	if first, _, ok := values.Next(values.Items(r.Key)); ok {
		column := values.Scalar(values.Item(first))
		if _, _, more := values.Next(first); !more && (column.Kind == change.Integer || column.Kind == change.Text) {
			out.Key = values.Item(first)
			return out, nil
		}
	}
	key, err := s.encoder.Append(nil, r.KeySchema, r.Key)
	if err != nil {
		return nil, fmt.Errorf("invalid key of the type %s: %w", convert.Describe(r.Key), err)
	}
	out.Key = string(key)
	return out, nil
}

// idempotencyKey returns a UUID that is the same whenever this request is sent for these records. It depends on the
// content too, because an API may reject a known key with another body, as after a change of the transforms.
func (s *sink) idempotencyKey(b *batch, body []byte) string {
	const customVersion = 8
	hash := sha256.New()
	identity := fmt.Appendf(nil, "%s\x00%s\x00%s\x00", s.env.Connector, b.method, b.url)
	for _, e := range b.entries {
		r := e.record
		identity = append(append(append(identity, r.Origin.Topic...), 0), r.Assignment.TopicID[:]...)
		identity = binary.BigEndian.AppendUint32(identity, uint32(r.Origin.Partition))
		identity = binary.BigEndian.AppendUint64(identity, uint64(r.Origin.Offset))
	}
	_, _ = hash.Write(body) // never fails
	return uuid.NewHash(sha256.New(), uuid.Nil, hash.Sum(identity), customVersion).String()
}
