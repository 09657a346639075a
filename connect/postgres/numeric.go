package postgres

import (
	"bytes"
	"errors"
	"math/big"
	"strconv"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// This file decodes numeric and money values as Connect decimals, doubles or strings, according to
// decimal.handling.mode. A Connect decimal has a fixed scale and cannot hold NaN or infinity.

var errNotFinite = errors.New("NaN and infinity have no decimal value; set decimal.handling.mode to string or double")

// numericSize decodes the modifier of numeric(precision, scale). The scale may be negative.
func numericSize(typmod int) (precision, scale int) {
	// After subtracting the 4-byte header, the precision is in the upper 16 bits and the scale is a signed 11-bit
	// number.
	return (typmod - 4) >> 16 & 0xffff, (typmod-4)&0x7ff ^ 0x400 - 0x400
}

func (m typeMapper) numeric(typmod int) codec {
	// A numeric without a declared scale can have a different scale in each row.
	if typmod < 0 && m.decimals == "precise" {
		return m.variableScale()
	}
	precision, scale := numericSize(typmod)
	if typmod < 0 {
		scale = 0
	}
	c := m.decimal(scale)
	if m.decimals == "precise" {
		c.schema.Parameters = append(c.schema.Parameters, connect.Parameter{
			Name:  "connect.decimal.precision",
			Value: strconv.Itoa(precision),
		})
	}
	return c
}

// decimal applies decimal.handling.mode to numbers with at least this scale.
func (m typeMapper) decimal(scale int) codec {
	zero := connect.Decimal{Unscaled: new(big.Int), Scale: scale}
	switch m.decimals {
	case "double":
		return float[float64](connect.TypeFloat64, 64)
	case "string":
		return codec{schema: plain(connect.TypeString), zero: zero.String(), decode: func(text []byte) (any, error) {
			if name := special(text); name != "" {
				return name, nil
			}
			if dot := bytes.IndexByte(text, '.'); dot >= 0 && len(text)-dot-1 >= scale {
				return string(text), nil
			}
			// Pad the fraction with zeros up to the scale.
			d, err := parseDecimal(text)
			if err != nil {
				return nil, err
			}
			d, _ = d.Rescale(max(scale, d.Scale))
			return d.String(), nil
		}}
	}
	return codec{schema: connect.DecimalSchema(scale), zero: zero, decode: func(text []byte) (any, error) {
		if special(text) != "" {
			return nil, errNotFinite
		}
		d, err := parseDecimal(text)
		if err != nil {
			return nil, err
		}
		if d, exact := d.Rescale(scale); exact {
			return d, nil
		}
		return nil, invalid("numeric with scale " + strconv.Itoa(scale))
	}}
}

// special returns Debezium's name for NaN or an infinity, or "" for a finite number.
func special(text []byte) string {
	switch string(text) {
	case "NaN":
		return "NAN"
	case "Infinity":
		return "POSITIVE_INFINITY"
	case "-Infinity":
		return "NEGATIVE_INFINITY"
	}
	return ""
}

func parseDecimal(text []byte) (connect.Decimal, error) {
	d, err := connect.ParseDecimal(string(text))
	if err != nil {
		return d, invalid("numeric")
	}
	return d, nil
}

// variableScale returns the codec of Debezium's VariableScaleDecimal, a struct in which each value carries its own
// scale. Trailing zeros of the fraction are dropped, unless the values are verbatim.
func (m typeMapper) variableScale() codec {
	schema := cdc.Struct("io.debezium.data.VariableScaleDecimal",
		cdc.Required("scale", connect.TypeInt32), cdc.Required("value", connect.TypeBytes))
	schema.Doc = "Variable scaled decimal"
	return structured(schema, "0", func(text []byte) ([]any, error) {
		if special(text) != "" {
			return nil, errNotFinite
		}
		if !m.verbatim && bytes.IndexByte(text, '.') >= 0 {
			text = bytes.TrimSuffix(bytes.TrimRight(text, "0"), []byte("."))
		}
		d, err := parseDecimal(text)
		if err != nil {
			return nil, err
		}
		return []any{int32(d.Scale), d.Bytes()}, nil
	})
}

// structured returns the codec of a struct. zero is the text of its zero value.
func structured(schema *connect.Schema, zero string, fields func(text []byte) ([]any, error)) codec {
	c := codec{schema: schema, decode: func(text []byte) (any, error) {
		values, err := fields(text)
		if values == nil || err != nil {
			return nil, err
		}
		return &connect.Struct{Schema: schema, Values: values}, nil
	}}
	c.zero, _ = c.decode([]byte(zero))
	return c
}

// money reads an amount in the format of the server's lc_monetary, such as "-$1,234.50" or
// "1.234,50 €". The last separator is the decimal point, unless it groups three digits.
func (m typeMapper) money() codec {
	c := m.decimal(m.moneyScale)
	decode := c.decode
	c.decode = func(text []byte) (any, error) {
		var number []byte
		// Some locales write a negative amount in parentheses.
		if bytes.ContainsAny(text, "-(") {
			number = append(number, '-')
		}
		text = bytes.TrimFunc(text, func(r rune) bool { return r < '0' || r > '9' })
		point := bytes.LastIndexAny(text, ".,")
		if len(text)-point-1 == 3 && m.moneyScale != 3 {
			point = -1
		}
		for i, b := range text {
			if i == point {
				number = append(number, '.')
			} else if b-'0' <= 9 {
				number = append(number, b)
			}
		}
		return decode(number)
	}
	return c
}
