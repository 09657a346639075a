package sql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// A stream application writes its counts with the key "tea" and the value 2, which is no object with fields. A table
// over such a topic has a key and one other column, which is the whole value. The bytes "12345678" are a number as text
// and also as LongSerializer writes it, so a table has one form for all its records. The option value_format states it,
// and otherwise CREATE TABLE takes it from the last records.

// The values of Table.ValueFormat.
const (
	jsonValues   = "json"   // JSON of any kind, or a value with a schema
	textValues   = "text"   // the text of the column's value, without quotes
	binaryValues = "binary" // as Kafka's serializers write the column's type
)

const valueFormatAdvice = "if each value is the column itself, create the table with " +
	"value_format = 'json', 'text' or 'binary' (big-endian)"

// wholeValueColumn returns the index of the only column that is neither in the key nor a pseudo-column, or -1.
func (f *rowFormat) wholeValueColumn() int {
	isValue := func(c TableColumn) bool { return !slices.Contains(f.PrimaryKey, c.Name) }
	i := slices.IndexFunc(f.Columns, isValue)
	if f.Debezium || f.Inferred || len(f.PrimaryKey) == 0 || slices.ContainsFunc(f.Columns[i+1:], isValue) {
		return -1
	}
	return i
}

// checkValueFormat returns an error unless ValueFormat is empty or suits the columns.
func (f *rowFormat) checkValueFormat() error {
	switch i := f.wholeValueColumn(); {
	case f.ValueFormat == "":
	case !slices.Contains([]string{jsonValues, textValues, binaryValues}, f.ValueFormat):
		return fmt.Errorf("unknown value_format %q: expected json, text or binary", f.ValueFormat)
	case i < 0:
		return errors.New(
			"value_format needs a table with a PRIMARY KEY and exactly one other column, and without change events")
	case f.ValueFormat == binaryValues && !hasBinaryForm(f.Columns[i]):
		return fmt.Errorf(
			"a binary value cannot be %s: expected an integer type, real, double precision or bytea", f.Columns[i].Type)
	}
	return nil
}

func hasBinaryForm(c TableColumn) bool {
	t, _ := value.ParseType(c.Type) // an unknown type has none
	return t.Kind == value.Bigint || t.Kind == value.Double || t.Kind == value.Bytea
}

// inferValueFormat returns the first format that all of the last values of a table's topic have. It returns "" if there
// is none, if the topic has no values, or if one of them is an object.
func inferValueFormat(ctx context.Context, t Table, o Options) (string, error) {
	f := t.rowFormat()
	column := f.wholeValueColumn()
	if column < 0 {
		return "", nil
	}
	d := newTableDecoder(f, t.Topic, decode.New(o.Registry, t.Topic))
	c := &d.columns[column]
	formats := []string{jsonValues, textValues, binaryValues}
	if c.typ.Kind == value.Bytea {
		formats = []string{binaryValues}
	}
	hasValues := false
	_, err := readSample(ctx, o.Source, t.Topic, nil, func(r *kgo.Record) error {
		if r.Value == nil || len(formats) == 0 {
			return nil
		}
		hasValues = true
		if p, err := d.payloads.Value(r); err == nil && p.Value().Kind == value.Object {
			formats = nil
		}
		formats = slices.DeleteFunc(formats, func(format string) bool { return !d.suggests(format, c, r) })
		return nil
	})
	if err != nil || !hasValues || len(formats) == 0 {
		return "", err
	}
	return formats[0], nil
}

// suggests reports whether a record's value has a format, and would be written like this for the column's type.
func (t *tableDecoder) suggests(format string, c *typedColumn, r *kgo.Record) bool {
	v, err := t.wholeValue(format, c, r)
	if err != nil || v.IsNull() {
		return err == nil
	}
	// In a column of text, 1.50 and true are text, and not JSON.
	if format == jsonValues && c.typ.Kind == value.Text && v.Kind != value.Text {
		return false
	}
	// Short text, such as "n/a" with a line break, has the length of a binary number.
	isPrintable := !slices.ContainsFunc(r.Value, func(b byte) bool { return (b < ' ' || b > '~') && b != '\n' })
	if format == binaryValues && c.typ.IsNumber() && isPrintable {
		return false
	}
	_, err = c.convert(v, encoding{})
	return err == nil
}

// wholeValue decodes a value that is no tombstone, without converting it to the column's type.
func (t *tableDecoder) wholeValue(format string, c *typedColumn, r *kgo.Record) (value.Value, error) {
	text := asString(r.Value)
	switch {
	case format == binaryValues && c.typ.Kind == value.Bytea:
		return value.Binary(text), nil
	case format == binaryValues:
		if v, ok := decode.BinaryNumber(r.Value, c.typ.Kind); ok {
			return v, nil
		}
		return value.Value{}, faultf(invalidValue, "a value of %d bytes is no binary %s", len(text), c.Type)
	case format == textValues && (!utf8.ValidString(text) || strings.Contains(text, "\x00")):
		return value.Value{}, faultf(invalidValue, "the value is not text")
	case format == textValues:
		return value.String(text), nil
	}
	p, err := t.payloads.Value(r)
	if err != nil {
		return value.Value{}, requireSchema(r, decode.ValuePart, err)
	}
	v, isJSON := value.ParseTyped(p.Text)
	if !isJSON {
		return v, faultf(invalidValue, "the value is not JSON")
	}
	return v, nil
}

// readWholeValue is read for a table with a ValueFormat.
func (t *tableDecoder) readWholeValue(r *kgo.Record) (isDeleted bool, err error) {
	t.enc = encoding{}
	t.payload = decode.Payload{Format: decode.Plain, Text: asString(r.Value)}
	column := t.wholeValueColumn()
	var v value.Value
	if r.Value != nil {
		if v, err = t.wholeValue(t.ValueFormat, &t.columns[column], r); err != nil {
			return false, err
		}
	}
	if err := t.readKey(r); err != nil || v.IsNull() {
		return v.IsNull(), err
	}
	t.cells[column] = v
	t.seen[column] = true
	return false, t.convertValues()
}

// notObjectFault returns the fault of a value that is not an object, in a table without a ValueFormat.
func (t *tableDecoder) notObjectFault() error {
	if t.wholeValueColumn() >= 0 {
		return faultf(malformed, "the value is not an object (%s)", valueFormatAdvice)
	}
	return faultf(malformed, "the value is not an object")
}

// rejectWholeValues fails for an INSERT or UPDATE of a table with a ValueFormat, whose readers expect no objects.
func (b *binder) rejectWholeValues(s syntax.Statement) {
	if d := b.destination; d != nil && d.table != nil && d.table.ValueFormat != "" && s.Kind != syntax.Delete {
		b.failUnsupported(s.Name.Span, "cannot write to table %q, because its values are not objects "+
			"(value_format = '%s'); use `ottla produce`", d.table.Name, d.table.ValueFormat)
	}
}
