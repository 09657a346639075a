package payload

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/tinylib/msgp/msgp"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// maxYear is the last year of the timestamps of SQL.
const maxYear = 9999

func startsMessagePackMap(data []byte) bool { return msgp.NextType(data) == msgp.MapType }

func decodeMessagePack(data []byte) (Payload, error) {
	r := messagePackReader{rest: data}
	err := r.value(0)
	if err == nil && len(r.rest) > 0 {
		err = errors.New("more data follows the first value")
	}
	if err != nil {
		return Payload{}, fmt.Errorf("invalid MessagePack: %w", err)
	}
	return typedPayload(data, MessagePack, string(r.out)), nil
}

// messagePackReader converts MessagePack to typed JSON. The library's own conversion accepts only strings as keys.
type messagePackReader struct {
	rest []byte
	out  []byte
}

func (r *messagePackReader) value(depth int) (err error) {
	if err := decode.CheckLimits(r.out, depth); err != nil {
		return err
	}
	switch msgp.NextType(r.rest) {
	case msgp.MapType:
		return r.object(depth)
	case msgp.ArrayType:
		return r.array(depth)
	case msgp.ExtensionType, msgp.Complex64Type, msgp.Complex128Type:
		// Only the application knows what an extension means, so it is shown with its header, as bytes.
		encoded := r.rest
		if r.rest, err = msgp.Skip(r.rest); err != nil {
			return err
		}
		r.out = value.AppendTyped(r.out, value.Binary(string(encoded[:len(encoded)-len(r.rest)])))
		return nil
	default:
		var scalar any
		if scalar, r.rest, err = msgp.ReadIntfBytes(r.rest); err != nil {
			return err
		}
		r.out, err = appendScalar(r.out, scalar)
		return err
	}
}

func (r *messagePackReader) array(depth int) (err error) {
	var length uint32
	if length, r.rest, err = msgp.ReadArrayHeaderBytes(r.rest); err != nil {
		return err
	}
	r.out = append(r.out, '[')
	for i := range length {
		if i > 0 {
			r.out = append(r.out, ',')
		}
		if err := r.value(depth + 1); err != nil {
			return err
		}
	}
	r.out = append(r.out, ']')
	return nil
}

func (r *messagePackReader) object(depth int) (err error) {
	var length uint32
	if length, r.rest, err = msgp.ReadMapHeaderBytes(r.rest); err != nil {
		return err
	}
	r.out = append(r.out, '{')
	for i := range length {
		if i > 0 {
			r.out = append(r.out, ',')
		}
		if err := r.name(); err != nil {
			return err
		}
		if err := r.value(depth + 1); err != nil {
			return err
		}
	}
	r.out = append(r.out, '}')
	return nil
}

func (r *messagePackReader) name() (err error) {
	if kind := msgp.NextType(r.rest); kind == msgp.MapType || kind == msgp.ArrayType {
		return errors.New("a map or an array as a key is not supported")
	}
	var key any
	if key, r.rest, err = msgp.ReadIntfBytes(r.rest); err != nil {
		return err
	}
	r.out = value.AppendQuoted(r.out, keyName(key))
	r.out = append(r.out, ':')
	return nil
}

// keyName returns the key of a map in MessagePack or CBOR as the name of a member.
func keyName(key any) string {
	switch key := key.(type) {
	case nil:
		return "null"
	case []byte:
		return value.Bytes(string(key)).S
	}
	return value.Bytes(fmt.Sprint(key)).S
}

// appendScalar appends a scalar of MessagePack or CBOR as typed JSON.
func appendScalar(out []byte, scalar any) ([]byte, error) {
	var v value.Value
	switch scalar := scalar.(type) {
	case nil:
	case uint64:
		return strconv.AppendUint(out, scalar, 10), nil
	case int64:
		v = value.Int(scalar)
	case bool:
		v = value.Bool(scalar)
	case float32:
		v = decode.Float(float64(scalar), 32)
	case float64:
		v = decode.Float(scalar, 64)
	case string:
		v = value.Bytes(scalar)
	case []byte:
		v = value.Binary(string(scalar))
	case time.Time:
		if scalar.Year() < 1 || scalar.Year() > maxYear {
			return nil, fmt.Errorf("a timestamp in the year %d is not supported", scalar.Year())
		}
		v = value.FromTime(scalar)
	default:
		return nil, fmt.Errorf("a value of type %T is not supported", scalar)
	}
	return value.AppendTyped(out, v), nil
}
