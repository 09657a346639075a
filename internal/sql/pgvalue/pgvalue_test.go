package pgvalue_test

import (
	"bytes"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/pgvalue"
)

// The tests of package pgwire compare both formats of each type with a real PostgreSQL.

func TestValuesThatDoNotFit(t *testing.T) {
	for _, c := range []struct {
		json string
		typ  value.Type
	}{
		{`1.5`, value.TypeBigint()},
		{`"1"`, value.TypeBigint()},
		{`true`, value.TypeBigint()},
		{`2147483648`, value.TypeInteger()},
		{`1`, value.TypeText()},
		{`1`, value.TypeBoolean()},
		{`"soon"`, value.TypeTimestamp()},
		{`[1, "a"]`, value.ArrayOf(value.TypeBigint())},
	} {
		v, _ := value.ParseJSON(c.json)
		for _, format := range []pgvalue.Format{pgvalue.Text, pgvalue.Binary} {
			got, err := pgvalue.Append(nil, v, pgvalue.TypeOf(c.typ), format)
			if sqlstate.Of(err) != sqlstate.DatatypeMismatch {
				t.Errorf("%s as %s: got %q, %v", c.json, c.typ, got, err)
			}
		}
	}
}

func TestAnExactColumnRoundsNoNumber(t *testing.T) {
	typ := pgvalue.TypeOf(value.TypeDouble())
	typ.Exact = true
	for text, fits := range map[string]bool{
		"7": true, "0.1": true, "10000000000000000": true, "9007199254740993": false, "0.12345678901234567891": false,
	} {
		v, _ := value.NumberOfText(text)
		if _, err := pgvalue.Append(nil, v, typ, pgvalue.Binary); fits != (err == nil) {
			t.Errorf("%s in binary: %v", text, err)
		}
		if got, err := pgvalue.Append(nil, v, typ, pgvalue.Text); string(got) != text {
			t.Errorf("%s in text: got %s, %v", text, got, err)
		}
	}
}

// FuzzParameter checks that a parameter is either rejected, or can be sent back and read again unchanged.
func FuzzParameter(f *testing.F) {
	const hugeArray = "\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x17\x7f\xff\xff\xff\x00\x00\x00\x01"
	f.Add(uint16(pgtype.Int4ArrayOID), true, []byte(hugeArray))
	f.Add(uint16(pgtype.NumericOID), true, []byte("\x00\x01\x7f\xff\x00\x00\x00\x02\x00\x00"))
	f.Add(uint16(pgtype.NumericOID), true, []byte("\x00\x02\x00\x00\x40\x00\x00\x02\x00\x0c\x13\x88"))
	f.Add(uint16(pgtype.TimestampOID), true, []byte("\x7f\xff\xff\xff\xff\xff\xff\xff"))
	f.Add(uint16(pgtype.IntervalOID), false, []byte("1 year -3 days"))
	f.Add(uint16(pgtype.TextArrayOID), false, []byte(`{{a,"b c"},{NULL,""}}`))
	f.Add(uint16(pgtype.JSONBOID), false, []byte(`{"b":[1.5],"a":null}`))
	f.Fuzz(func(t *testing.T, oid uint16, binary bool, data []byte) {
		known, ok := pgcatalog.TypeOfOID(uint32(oid))
		if !ok {
			return
		}
		typ := pgvalue.TypeOf(known)
		format := pgvalue.Text
		if binary {
			format = pgvalue.Binary
		}
		v, err := pgvalue.Decode(data, typ, format)
		if err != nil || v.IsNull() {
			return
		}
		first, err := pgvalue.Append(nil, v, typ, format)
		if err != nil {
			t.Fatal(err)
		}
		again, err := pgvalue.Decode(first, typ, format)
		if err != nil {
			t.Fatalf("cannot read %q: %v", first, err)
		}
		second, err := pgvalue.Append(nil, again, typ, format)
		if err != nil || !bytes.Equal(first, second) {
			t.Fatalf("%q became %q (%v)", first, second, err)
		}
	})
}

func TestRegtypeIsANameInTextAndAnOIDInBinary(t *testing.T) {
	regtype, _ := pgcatalog.TypeOfOID(2206)
	for format, want := range map[pgvalue.Format]string{pgvalue.Text: "integer", pgvalue.Binary: "\x00\x00\x00\x17"} {
		got, err := pgvalue.Append(nil, value.String("integer"), pgvalue.TypeOf(regtype), format)
		if err != nil || string(got) != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}
