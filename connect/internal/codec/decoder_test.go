package codec

import (
	"math/big"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema"
	"ottla.dev/ottla/internal/data/schema/format"
)

// SQL must read what the converters write, with the same types in every format.
func TestRecordDecoderReadsConverters(t *testing.T) {
	variable := &connect.Schema{Type: connect.TypeStruct, Name: decode.VariableDecimal, Fields: []connect.Field{
		{Name: "scale", Schema: &connect.Schema{Type: connect.TypeInt32}},
		{Name: "value", Schema: &connect.Schema{Type: connect.TypeBytes}},
	}}
	row := &connect.Schema{Type: connect.TypeStruct, Name: "shop.orders.Value", Fields: []connect.Field{
		{Name: "price", Schema: connect.DecimalSchema(2).AsOptional()},
		{Name: "rate", Schema: variable.AsOptional()},
		{Name: "days", Schema: &connect.Schema{Type: connect.TypeArray, Value: connect.DateSchema()}},
		{Name: "clock", Schema: connect.TimeSchema()},
		{Name: "at", Schema: connect.TimestampSchema()},
		{Name: "blob", Schema: &connect.Schema{Type: connect.TypeBytes}},
		{Name: "none", Schema: connect.DateSchema().AsOptional()},
	}}
	values := &connect.Struct{Schema: row, Values: []any{
		connect.Decimal{Unscaled: big.NewInt(-1250), Scale: 2},
		&connect.Struct{Schema: row.Fields[1].Schema, Values: []any{int32(3), []byte{1, 0}}},
		[]any{time.Date(2026, 1, 31, 0, 0, 0, 0, time.UTC)},
		time.UnixMilli(1500).UTC(),
		time.UnixMilli(-1).UTC(),
		[]byte{0, 0xff},
		nil,
	}}
	const want = `{"price":-12.50,"rate":0.256,"days":["2026-01-31"],"clock":"00:00:01.5",` +
		`"at":"1969-12-31T23:59:59.999Z","blob":"\\x00ff","none":null}`

	for _, c := range []struct {
		schemaType string
		codec      codec
	}{
		{format.TypeAvro, avroCodec{metadata: true}},
		{format.TypeProtobuf, protoCodec{}},
		{format.TypeJSON, jsonCodec{}},
		{format.TypeJSON, jsonCodec{numeric: true}},
	} {
		t.Run(c.schemaType, func(t *testing.T) {
			check := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			text, _, err := c.codec.describe(row)
			check(err)
			parsed, err := format.Parse(c.schemaType, text, nil)
			check(err)
			encode, err := c.codec.encoder(row, parsed)
			check(err)
			data, err := encode(nil, values)
			check(err)

			registered, err := schema.NewRegistered(c.schemaType, text, nil)
			check(err)
			typed, decoded, err := registered.Decode(data)
			check(err)
			p := decode.Payload{Format: registered.Format, Text: string(typed)}
			if got := string(p.AppendJSON(nil)); got != want || decoded.Name != row.Name {
				t.Errorf("got %s of the schema %s, want %s", got, decoded.Name, want)
			}
		})
	}
}
