package sink

import (
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/jdbc/internal/database"
	"ottla.dev/ottla/internal/text/rawjson"
)

// Drivers bind only scalar values, so these encoders turn structs, maps, arrays and geometries into the text or bytes
// that a column expects. The map {"a": "1"}, for example, becomes JSON for a json column, and "a"=>"1" for PostgreSQL's
// hstore.

func encodeJSON(v any) (any, error) {
	text, err := rawjson.Marshal(plainJSON(v))
	return string(text), err
}

// plainJSON converts a value to what package json can encode.
func plainJSON(v any) any {
	switch v := v.(type) {
	case exactvalue.Value:
		if v.Equivalent {
			return plainJSON(v.StandIn)
		}
		return v.Text
	case *connect.Struct:
		object := make(map[string]any, len(v.Values))
		for i, f := range v.Schema.Fields {
			object[f.Name] = plainJSON(v.Values[i])
		}
		return object
	case connect.Map:
		object := make(map[string]any, len(v))
		for _, e := range v {
			object[fmt.Sprint(e.Key)] = plainJSON(e.Value)
		}
		return object
	case []any:
		array := make([]any, len(v))
		for i, item := range v {
			array[i] = plainJSON(item)
		}
		return array
	case connect.Decimal:
		// json.Number keeps all digits, which a float64 would not.
		return json.Number(v.String())
	}
	return v
}

func encodeHstore(m connect.Map) (any, error) {
	var b []byte
	for _, e := range m {
		b = append(appendQuoted(b, fmt.Sprint(e.Key)), "=>"...)
		if e.Value == nil {
			b = append(b, "NULL,"...)
		} else {
			b = append(appendQuoted(b, fmt.Sprint(e.Value)), ',')
		}
	}
	return strings.TrimSuffix(string(b), ","), nil
}

func jsonToHstore(text string) (any, error) {
	var object map[string]any
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&object); err != nil {
		return nil, fmt.Errorf("an hstore column needs a JSON object: %w", err)
	}
	var m connect.Map
	for key, value := range object {
		m = append(m, connect.Entry{Key: key, Value: value})
	}
	return encodeHstore(m)
}

// encodeGeometry converts one of Debezium's geometry structs. Most have the geometry in the field wkb, in the
// well-known binary format (WKB); points, circles and lines have fields for their coordinates.
func encodeGeometry(v *connect.Struct, d database.Dialect, columnType string) (any, error) {
	wkb, _ := v.Get("wkb").([]byte)
	srid, _ := v.Get("srid").(int32)
	center, _ := v.Get("center").(*connect.Struct)
	switch {
	case d == database.Postgres && v.Get("x") != nil && columnType == "point":
		return fmt.Sprintf("(%v,%v)", v.Get("x"), v.Get("y")), nil
	// These two are PostgreSQL's notations for a circle, and for the line ax + by + c = 0.
	case center != nil:
		return fmt.Sprintf("<(%v,%v),%v>", center.Get("x"), center.Get("y"), v.Get("radius")), nil
	case v.Get("a") != nil:
		return fmt.Sprintf("{%v,%v,%v}", v.Get("a"), v.Get("b"), v.Get("c")), nil
	case wkb == nil:
		return nil, errors.New("the geometry has no field wkb")
	case d == database.MySQL: // MySQL's internal format is the SRID followed by the WKB
		return append(binary.LittleEndian.AppendUint32(nil, uint32(srid)), wkb...), nil
	case d == database.SQLite || columnType == "bytea":
		return wkb, nil
	case columnType == "box" || columnType == "lseg" || columnType == "path" || columnType == "polygon":
		extensions, _ := v.Get("extensions").(connect.Map)
		closed, _ := extensions.Get("closed")
		return outline(wkb, columnType, closed == "true")
	// PostGIS reads WKB in hexadecimal, with an optional prefix for the coordinate system (SRID).
	case srid != 0:
		return fmt.Sprintf("SRID=%d;%X", srid, wkb), nil
	}
	return hex.EncodeToString(wkb), nil
}

// outline converts the WKB of a line string, or of a polygon with one ring, to the text of PostgreSQL's built-in box,
// lseg, path or polygon.
func outline(wkb []byte, columnType string, closed bool) (any, error) {
	const (
		lineString = 2
		polygon    = 3
	)

	// WKB has one byte for the byte order, four for the type, four for the number of points, and then two doubles (16
	// bytes) per point.
	var order binary.ByteOrder = binary.LittleEndian
	if len(wkb) > 0 && wkb[0] == 0 {
		order = binary.BigEndian
	}
	isPolygon := columnType == "box" || columnType == "polygon"
	header := 9
	if isPolygon {
		header += 4 // the number of rings
	}
	if len(wkb) < header+16 || order.Uint32(wkb[1:]) != map[bool]uint32{true: polygon, false: lineString}[isPolygon] ||
		int(order.Uint32(wkb[header-4:]))*16 != len(wkb)-header {
		return nil, fmt.Errorf("the geometry is not a valid %s", columnType)
	}
	var points []string
	for b := wkb[header:]; len(b) > 0; b = b[16:] {
		points = append(points,
			fmt.Sprintf("(%v,%v)", math.Float64frombits(order.Uint64(b)), math.Float64frombits(order.Uint64(b[8:]))))
	}
	switch n := len(points); {
	case columnType == "box" && n >= 3:
		// A box is given by two opposite corners.
		return points[0] + "," + points[2], nil
	case isPolygon && n > 1 && points[0] == points[n-1]:
		// A WKB ring repeats its first point at the end, and PostgreSQL's polygon does not.
		points = points[:n-1]
	case !isPolygon && !closed:
		// Square brackets denote an open path.
		return "[" + strings.Join(points, ",") + "]", nil
	}
	return "(" + strings.Join(points, ",") + ")", nil
}
