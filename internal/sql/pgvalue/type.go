// Package pgvalue converts SQL's values to and from the text and binary formats of the PostgreSQL protocol.
//
// A client learns the type of a column before its first row, while a value in a topic has its own kind. Append
// therefore converts a value only if nothing is lost, and fails otherwise. Dates are in ISO style.
// The package is pure.
//
// To run the main tests of this package:
//
//	go test ./internal/sql/pgvalue ./internal/sql/pgwire
package pgvalue

import (
	"github.com/jackc/pgx/v5/pgtype"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/pgcatalog"
)

// Format is the encoding of a value.
type Format = int16

// The formats, as the protocol numbers them.
const (
	Text   Format = pgtype.TextFormatCode
	Binary Format = pgtype.BinaryFormatCode
)

const (
	// Binary dates and times count from 2000-01-01.
	epochDays   = 10957
	epochMicros = epochDays * 24 * 60 * 60 * 1_000_000

	regtypeOID   = 2206
	jsonbVersion = 1 // the first byte of binary jsonb
	variableSize = -1
	nullLength   = -1
)

// Type is a type with its identifier in PostgreSQL.
type Type struct {
	value.Type
	OID uint32
	// Exact forbids rounding a number to a double; see sql.Column.
	Exact bool
	// ISOIntervals selects the text of IntervalStyle iso_8601.
	ISOIntervals bool
	// Zone is that of the text of a timestamptz.
	Zone value.SessionZone
}

// TypeOf returns the type that a client sees. That of a column of unknown type is jsonb.
func TypeOf(t value.Type) Type { return Type{Type: t, OID: pgcatalog.OID(t)} }

func (t Type) element() Type {
	element := TypeOf(t.Element())
	element.ISOIntervals = t.ISOIntervals
	element.Zone = t.Zone
	return element
}

// Size returns the bytes of a value as pg_type.typlen has them, or -1 if they vary.
func (t Type) Size() int16 {
	switch t.OID {
	case pgtype.BoolOID, pgtype.QCharOID:
		return 1
	case pgtype.Int2OID:
		return 2
	case pgtype.Int4OID, pgtype.Float4OID, pgtype.DateOID, pgtype.OIDOID:
		return 4
	case pgtype.Int8OID, pgtype.Float8OID, pgtype.TimeOID, pgtype.TimestampOID, pgtype.TimestamptzOID:
		return 8
	case pgtype.IntervalOID, pgtype.UUIDOID:
		return 16
	case pgtype.NameOID:
		return 64
	}
	if t.IsObjectReference() {
		return 4
	}
	return variableSize
}

// isJSON reports whether a value of any kind is sent as JSON.
func (t Type) isJSON() bool { return t.OID == pgtype.JSONOID || t.OID == pgtype.JSONBOID }
