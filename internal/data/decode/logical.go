package decode

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/text/rawjson"
)

// The names of logical types that codecs select by other means than the name.
const (
	ConnectDecimal  = "org.apache.kafka.connect.data.Decimal"
	VariableDecimal = "io.debezium.data.VariableScaleDecimal"
	ProtobufDecimal = "confluent.type.Decimal"
	// AvroPrefix precedes the logicalType of Avro, which could otherwise be the title of a JSON Schema.
	AvroPrefix = "avro:"
	// AvroFixedUUID is Avro's uuid as 16 bytes.
	AvroFixedUUID = AvroPrefix + "fixed-uuid"
)

const (
	connectData  = "org.apache.kafka.connect.data."
	debeziumTime = "io.debezium.time."
	debeziumData = "io.debezium.data."
)

// A conversion gets a value of the stored kind, which is not NULL.
type conversion func(*Schema, value.Value) (value.Value, error)

type logicalType struct {
	stored  value.Kind
	result  value.Type
	convert conversion
}

// acceptsAll reports whether the conversion succeeds for every value of the stored kind. Those of dates, timestamps,
// UUIDs and documents return text for what their type cannot hold.
func (l logicalType) acceptsAll() bool {
	if l.stored == value.Bigint {
		return l.result.Kind == value.Date || l.result.Kind == value.Timestamp
	}
	return l.stored == value.Text && (l.result.Kind == value.UUID || l.result == value.TypeJSONB())
}

// logicalTypeNamed is the table of logical types. Names that are missing, such as Debezium's Year, Enum and Xml,
// need no conversion.
func logicalTypeNamed(name string) logicalType {
	switch name {
	case ConnectDecimal, AvroPrefix + "decimal":
		return logicalType{value.Bytea, value.TypeNumeric(), decimalFromBytes}
	case VariableDecimal, ProtobufDecimal:
		return logicalType{value.Object, value.TypeNumeric(), decimalFromStruct}
	case AvroPrefix + "big-decimal":
		return logicalType{value.Bytea, value.TypeNumeric(), avroBigDecimal}

	case connectData + "Date", debeziumTime + "Date", AvroPrefix + "date":
		return logicalType{value.Bigint, value.TypeDate(), dateFromDays}
	case debeziumTime + "IsoDate":
		return logicalType{value.Text, value.TypeDate(), isoDate}
	case "google.type.Date":
		return logicalType{value.Object, value.TypeDate(), protobufDate}

	case connectData + "Time", debeziumTime + "Time", AvroPrefix + "time-millis":
		return logicalType{value.Bigint, value.TypeTime(), clockIn(time.Millisecond)}
	case debeziumTime + "MicroTime", AvroPrefix + "time-micros":
		return logicalType{value.Bigint, value.TypeTime(), clockIn(time.Microsecond)}
	case debeziumTime + "NanoTime":
		return logicalType{value.Bigint, value.TypeTime(), clockIn(time.Nanosecond)}
	case debeziumTime + "ZonedTime", debeziumTime + "IsoTime":
		return logicalType{value.Text, value.TypeTime(), isoClock}
	case "google.type.TimeOfDay":
		return logicalType{value.Object, value.TypeTime(), protobufClock}

	case connectData + "Timestamp", debeziumTime + "Timestamp", AvroPrefix + "local-timestamp-millis":
		return logicalType{value.Bigint, value.TypeTimestamp(), timestampIn(time.Millisecond)}
	case debeziumTime + "MicroTimestamp", AvroPrefix + "local-timestamp-micros":
		return logicalType{value.Bigint, value.TypeTimestamp(), timestampIn(time.Microsecond)}
	case debeziumTime + "NanoTimestamp", AvroPrefix + "local-timestamp-nanos":
		return logicalType{value.Bigint, value.TypeTimestamp(), timestampIn(time.Nanosecond)}
	case debeziumTime + "IsoTimestamp":
		return logicalType{value.Text, value.TypeTimestamp(), isoTimestamp}

	case AvroPrefix + "timestamp-millis":
		return logicalType{value.Bigint, value.TypeTimestamptz(), timestampIn(time.Millisecond)}
	case AvroPrefix + "timestamp-micros":
		return logicalType{value.Bigint, value.TypeTimestamptz(), timestampIn(time.Microsecond)}
	case AvroPrefix + "timestamp-nanos":
		return logicalType{value.Bigint, value.TypeTimestamptz(), timestampIn(time.Nanosecond)}
	case debeziumTime + "ZonedTimestamp":
		return logicalType{value.Text, value.TypeTimestamptz(), isoTimestamp}
	case "google.protobuf.Timestamp":
		return logicalType{value.Object, value.TypeTimestamptz(), protobufTimestamp}

	case debeziumTime + "MicroDuration":
		return logicalType{value.Bigint, value.TypeInterval(), durationIn(time.Microsecond)}
	case debeziumTime + "NanoDuration":
		return logicalType{value.Bigint, value.TypeInterval(), durationIn(time.Nanosecond)}
	case debeziumTime + "Interval":
		return logicalType{value.Text, value.TypeInterval(), isoInterval}
	case AvroPrefix + "duration":
		return logicalType{value.Bytea, value.TypeInterval(), avroDuration}
	case "google.protobuf.Duration":
		return logicalType{value.Object, value.TypeInterval(), protobufDuration}

	case debeziumData + "Uuid", AvroPrefix + "uuid":
		return logicalType{value.Text, value.TypeUUID(), uuidFromText}
	case AvroFixedUUID:
		return logicalType{value.Bytea, value.TypeUUID(), uuidFromBytes}
	case DebeziumJSON:
		return logicalType{value.Text, value.TypeJSONB(), embeddedJSON}
	case debeziumData + "Bits":
		return logicalType{value.Bytea, value.TypeText(), bitString}
	}
	return logicalType{}
}

// DebeziumJSON is the logical type of a document in a string.
const DebeziumJSON = debeziumData + "Json"

// Logical returns the schema of a logical type, for data that has no schema of its own.
func Logical(name string) *Schema {
	s := &Schema{Name: name, stored: logicalTypeNamed(name).stored}
	s.applyLogicalType(name)
	return s
}

// UseLogicalType gives a new schema a logical type, unless its name has already given it one.
func (s *Schema) UseLogicalType(name string) {
	if s.convert == nil {
		s.applyLogicalType(name)
	}
}

// maxPrecision is the largest precision that a SQL type can declare.
const maxPrecision = 38

func (s *Schema) applyLogicalType(name string) {
	logical := logicalTypeNamed(name)
	if logical.convert == nil || logical.stored != s.stored {
		return
	}
	s.Type = logical.result
	s.Kind = logical.result.Kind
	s.convert = logical.convert
	s.mayReject = !logical.acceptsAll()
	if s.Kind != value.Numeric {
		return
	}
	scale, hasScale := s.intParameter(ScaleParameter)
	precision, _ := s.intParameter(PrecisionParameter)
	s.scale = scale
	if hasScale && 0 <= scale && scale <= precision && 0 < precision && precision <= maxPrecision {
		s.Type = value.NumericType(precision, scale)
	}
}

// maxScale limits the scale of a decimal, because its power of ten is computed.
const maxScale = 1000

func decimal(unscaled string, scale int64) (value.Value, error) {
	if scale < -maxScale || scale > maxScale {
		return value.Value{}, fmt.Errorf("the scale %d of a decimal is beyond the limit of %d", scale, maxScale)
	}
	v, err := value.DecimalFromBytes([]byte(unscaled), int(scale))
	if err != nil {
		return v, fmt.Errorf("a decimal of %d bytes with scale %d: %w", len(unscaled), scale, err)
	}
	return v, nil
}

func decimalFromBytes(s *Schema, v value.Value) (value.Value, error) {
	return decimal(v.S, int64(s.scale))
}

// decimalFromText converts a JSON number. Java drops its trailing zeros, so the schema's scale is restored.
func (s *Schema) decimalFromText(number string) (value.Value, error) {
	v, err := value.ParseNumeric(number)
	if err == nil && v.Scale() < s.scale && s.scale <= maxScale {
		v, err = value.Round(v, s.scale, value.HalfAwayFromZero)
	}
	if err != nil {
		return v, fmt.Errorf("the decimal %.50s: %w", number, err)
	}
	return v.WithPadding(true), nil
}

// decimalFromStruct reads the members scale and value. Without a schema, the value is still base64.
func decimalFromStruct(s *Schema, v value.Value) (value.Value, error) {
	scale := member(v, "scale")
	unscaled := member(v, "value")
	if unscaled.Kind == value.Text {
		if b, err := base64.StdEncoding.DecodeString(unscaled.S); err == nil {
			unscaled = value.Binary(view(b))
		}
	}
	if scale.Kind != value.Bigint || unscaled.Kind != value.Bytea {
		return v, s.mismatch(v)
	}
	if unscaled.S == change.DefaultPlaceholder {
		return value.String(change.DefaultPlaceholder), nil
	}
	return decimal(unscaled.S, scale.N)
}

// avroBigDecimal reads the unscaled value as Avro's bytes, and then the scale as its int.
func avroBigDecimal(s *Schema, v value.Value) (value.Value, error) {
	data := []byte(v.S)
	length, size := binary.Varint(data)
	if size <= 0 || length < 0 || length > int64(len(data)-size) {
		return v, s.mismatch(v)
	}
	end := size + int(length)
	scale, scaleSize := binary.Varint(data[end:])
	if scaleSize <= 0 {
		return v, s.mismatch(v)
	}
	return decimal(v.S[size:end], scale)
}

// uuidFromText keeps other text, because Avro's serializers do not check it, and because it may be Debezium's
// placeholder.
func uuidFromText(_ *Schema, v value.Value) (value.Value, error) {
	if id, ok := value.Cast(v, value.UUID); ok {
		return id, nil
	}
	return v, nil
}

func uuidFromBytes(s *Schema, v value.Value) (value.Value, error) {
	if len(v.S) != guidSize {
		return v, s.mismatch(v)
	}
	return value.UUIDFromBytes([guidSize]byte([]byte(v.S))), nil
}

// embeddedJSON keeps text that is not JSON, such as Debezium's placeholder, and a document that is too deep to be
// a member of a record.
func embeddedJSON(_ *Schema, v value.Value) (value.Value, error) {
	if document, ok := value.ParseJSON(v.S); ok && rawjson.Nesting(v.S) <= value.MaxDepth/2 {
		return document, nil
	}
	return v, nil
}

// maxPaddedBits is the longest bit string that is filled up to its length. Debezium declares the largest int32 for
// one that has no fixed length.
const maxPaddedBits = math.MaxUint16

// bitString converts a little-endian number to digits, as PostgreSQL prints a bit string.
func bitString(s *Schema, v value.Value) (value.Value, error) {
	digits := make([]byte, 0, 8*len(v.S))
	for i := len(v.S) - 1; i >= 0; i-- {
		digits = fmt.Appendf(digits, "%08b", v.S[i])
	}
	text := strings.TrimLeft(string(digits), "0")
	if length, _ := s.intParameter("length"); len(text) < length && length <= maxPaddedBits {
		text = strings.Repeat("0", length-len(text)) + text
	}
	return value.String(text), nil
}
