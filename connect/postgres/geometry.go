package postgres

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"math"
	"slices"
	"strconv"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// This file maps geometric values to Debezium's geometry structs, which hold Well-Known Binary (WKB). The built-in
// types arrive as text, such as "((0,0),(1,1))", and are encoded here. PostGIS values already arrive as WKB.

// The geometry types of the Well-Known Binary format.
const (
	wkbPoint      = 1
	wkbLineString = 2
	wkbPolygon    = 3
	// wkbHasSRID is PostGIS's flag for a spatial reference ID after the type.
	wkbHasSRID = 0x20000000
)

func geometrySchema(name, doc string, fields ...connect.Field) *connect.Schema {
	s := cdc.Struct("io.debezium.data.geometry."+name, fields...)
	s.Doc = doc
	return s
}

// shape maps PostgreSQL's own geometric types.
func shape(name string) codec {
	number := func(name string) connect.Field { return cdc.Required(name, connect.TypeFloat64) }
	point := geometrySchema("Point", "Geometry (POINT)", number("x"), number("y"),
		cdc.Optional("wkb", connect.TypeBytes), cdc.Optional("srid", connect.TypeInt32))
	pointValues := func(v []float64) []any { return []any{v[0], v[1], wkb(wkbPoint, v[:2]), nil} }
	// of builds the codec of a type whose text has at least n numbers. The types differ only in their brackets, so one
	// parser extracts the numbers and fields arranges them.
	of := func(schema *connect.Schema, n int, fields func(v []float64, text []byte) []any) codec {
		return structured(schema, "(0,0),(0,0)", func(text []byte) ([]any, error) {
			var v []float64
			for field := range bytes.FieldsFuncSeq(text, func(r rune) bool {
				return bytes.ContainsRune([]byte("()[]{}<>,"), r)
			}) {
				f, err := strconv.ParseFloat(string(field), 64)
				if err != nil {
					return nil, invalid(name)
				}
				v = append(v, f)
			}
			if len(v) < n {
				return nil, invalid(name)
			}
			return fields(v, text), nil
		})
	}
	switch name {
	case "point":
		return of(point, 2, func(v []float64, _ []byte) []any { return pointValues(v) })
	case "circle":
		return of(
			geometrySchema("Circle", "Geometry (CIRCLE)", connect.Field{Name: "center", Schema: point},
				number("radius")),
			3,
			func(v []float64, _ []byte) []any {
				return []any{&connect.Struct{Schema: point, Values: pointValues(v)}, v[2]}
			},
		)
	case "line":
		return of(
			geometrySchema("Line", "Geometry (LINE)", number("a"), number("b"), number("c")),
			3,
			func(v []float64, _ []byte) []any { return []any{v[0], v[1], v[2]} },
		)
	case "box":
		return of(cdc.Geometry(), 4, func(v []float64, text []byte) []any {
			// A box is given by two opposite corners, and becomes a polygon with all four.
			return outline(name, []float64{v[0], v[1], v[0], v[3], v[2], v[3], v[2], v[1]}, text)
		})
	case "lseg", "path", "polygon":
		return of(cdc.Geometry(), 2, func(v []float64, text []byte) []any { return outline(name, v, text) })
	}
	return codec{}
}

// outline returns the fields of a Geometry with these coordinates.
func outline(name string, v []float64, text []byte) []any {
	extensions := connect.Map{{Key: "type", Value: name}}
	if name == "path" {
		extensions = append(extensions, connect.Entry{Key: "closed", Value: strconv.FormatBool(text[0] == '(')})
	}
	if name == "path" || name == "lseg" {
		return []any{wkb(wkbLineString, v), nil, extensions}
	}
	// A WKB ring must end with its first point.
	if name == "box" || !slices.Equal(v[:2], v[len(v)-2:]) {
		v = append(v, v[:2]...)
	}
	return []any{wkb(wkbPolygon, v), nil, extensions}
}

// wkb encodes a point, a line string or a polygon. coordinates alternates between x and y.
func wkb(kind uint32, coordinates []float64) []byte {
	order := binary.LittleEndian
	b := order.AppendUint32([]byte{1}, kind) // the first byte means little-endian
	if kind == wkbPolygon {
		b = order.AppendUint32(b, 1) // the number of rings
	}
	if kind != wkbPoint {
		b = order.AppendUint32(b, uint32(len(coordinates)/2))
	}
	for _, c := range coordinates {
		b = order.AppendUint64(b, math.Float64bits(c))
	}
	return b
}

// postGIS maps geometry and geography, whose text is extended WKB in hexadecimal.
func postGIS(name string) codec {
	schema := cdc.Geometry()
	if name == "geography" {
		schema = geometrySchema("Geography", "Geography", schema.Fields[:2]...)
	}
	const emptyCollection = "010700000000000000"
	return structured(schema, emptyCollection, func(text []byte) ([]any, error) {
		b, err := hex.AppendDecode(nil, text)
		if err != nil || len(b) < 9 {
			return nil, invalid(name)
		}
		// The header has one byte for the byte order, four for the type, and optionally four for the SRID.
		var order binary.ByteOrder = binary.LittleEndian
		if b[0] == 0 {
			order = binary.BigEndian
		}
		values := make([]any, len(schema.Fields))
		values[0] = b
		if order.Uint32(b[1:])&wkbHasSRID != 0 {
			values[1] = int32(order.Uint32(b[5:]))
		}
		return values, nil
	})
}
