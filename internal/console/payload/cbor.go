package payload

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"math/big"
	"slices"
	"sync"

	"github.com/fxamacker/cbor/v2"

	"ottla.dev/ottla/internal/data/value"
)

// From RFC 8949.
const (
	cborTypeShift     = 5 // the major type is the top three bits of the first byte
	cborMapType       = 5
	cborDecimalTag    = 4
	cborSelfDescribed = "\xd9\xd9\xf7"
)

func startsCBORMap(data []byte) bool {
	data = bytes.TrimPrefix(data, []byte(cborSelfDescribed))
	return len(data) > 0 && data[0]>>cborTypeShift == cborMapType
}

// cborMode lifts the library's limits on lengths: it checks that the data is complete before it allocates.
var cborMode = sync.OnceValues(func() (cbor.DecMode, error) {
	return cbor.DecOptions{
		MaxNestedLevels:  value.MaxDepth,
		MaxArrayElements: math.MaxInt32,
		MaxMapPairs:      math.MaxInt32,
	}.DecMode()
})

func decodeCBOR(data []byte) (Payload, error) {
	mode, err := cborMode()
	if err != nil {
		return Payload{}, err
	}
	var item any
	if err := mode.Unmarshal(data, &item); err != nil {
		return Payload{}, fmt.Errorf("invalid CBOR: %w", err)
	}
	typed, err := appendCBOR(nil, item)
	if err != nil {
		return Payload{}, fmt.Errorf("invalid CBOR: %w", err)
	}
	return typedPayload(data, CBOR, string(typed)), nil
}

// appendCBOR appends a decoded item as typed JSON.
func appendCBOR(out []byte, item any) (_ []byte, err error) {
	switch item := item.(type) {
	case map[any]any:
		return appendCBORMap(out, item)
	case []any:
		out = append(out, '[')
		for i, element := range item {
			if i > 0 {
				out = append(out, ',')
			}
			if out, err = appendCBOR(out, element); err != nil {
				return nil, err
			}
		}
		return append(out, ']'), nil
	case big.Int:
		return appendBigInt(out, &item)
	case cbor.SimpleValue:
		return appendScalar(out, uint64(item))
	case cbor.Tag:
		if decimal, ok := cborDecimal(item); ok {
			return value.AppendTyped(out, decimal), nil
		}
		return appendCBOR(out, item.Content)
	}
	return appendScalar(out, item)
}

func appendBigInt(out []byte, n *big.Int) ([]byte, error) {
	v, err := value.BigDecimal(n, 0)
	if err != nil {
		return nil, fmt.Errorf("an integer has more than %d digits", value.MaxDigits)
	}
	return value.AppendTyped(out, v), nil
}

// appendCBORMap sorts the members by name, because the library does not keep their order.
func appendCBORMap(out []byte, pairs map[any]any) (_ []byte, err error) {
	type member struct {
		name string
		item any
	}
	var members []member
	for key, item := range pairs {
		members = append(members, member{name: keyName(key), item: item})
	}
	slices.SortFunc(members, func(a, b member) int { return cmp.Compare(a.name, b.name) })

	out = append(out, '{')
	for i, m := range members {
		if i > 0 {
			out = append(out, ',')
		}
		out = value.AppendQuoted(out, m.name)
		out = append(out, ':')
		if out, err = appendCBOR(out, m.item); err != nil {
			return nil, err
		}
	}
	return append(out, '}'), nil
}

// cborDecimal reads a decimal fraction, which is an exponent and a mantissa. Jackson writes a BigDecimal that way.
func cborDecimal(tag cbor.Tag) (value.Value, bool) {
	parts, _ := tag.Content.([]any)
	if tag.Number != cborDecimalTag || len(parts) != 2 {
		return value.Value{}, false
	}
	exponent := cborInteger(parts[0])
	mantissa := cborInteger(parts[1])
	if exponent == nil || mantissa == nil || exponent.CmpAbs(big.NewInt(value.MaxDigits)) > 0 {
		return value.Value{}, false
	}
	decimal, err := value.BigDecimal(mantissa, -int(exponent.Int64()))
	return decimal, err == nil
}

// cborInteger returns nil for an item that is not an integer.
func cborInteger(item any) *big.Int {
	switch item := item.(type) {
	case int64:
		return big.NewInt(item)
	case uint64:
		return new(big.Int).SetUint64(item)
	case big.Int:
		return &item
	}
	return nil
}
