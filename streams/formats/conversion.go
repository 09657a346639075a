package formats

import (
	"errors"
	"fmt"
	"reflect"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema"
	"ottla.dev/ottla/streams"
)

// goValues converts an ordinary Go type through its JSON.
type goValues[T any] struct{ json streams.Serde[T] }

func (goValues[T]) local() streams.Serde[T] { return nil }

func (g goValues[T]) encoder(s *schema.Registered) (encoder[T], error) {
	fromJSON, err := s.GoEncoder(reflect.TypeFor[T]())
	if err != nil {
		return nil, err
	}
	return func(dst []byte, v T) ([]byte, error) {
		text, err := g.json.Append(nil, v)
		if err != nil {
			return dst, err
		}
		data, err := fromJSON(text)
		return append(dst, data...), err
	}, nil
}

func (g goValues[T]) decoder(own, writer *schema.Registered) (_ decoder[T], err error) {
	read := writer.Decode
	if own != nil {
		if read, err = own.Resolve(writer); err != nil {
			return nil, err
		}
	}
	return func(data []byte, v *T) error {
		text, s, err := read(data)
		if err != nil {
			return err
		}
		p := decode.Payload{Format: writer.Format, Schema: s, Text: string(text)}
		return g.json.Decode(appendGoJSON(nil, p.Value()), v)
	}, nil
}

// messages converts a generated Protobuf message. As a serde, it has the encoding of Protobuf without a schema ID.
type messages[T any] struct{}

func (m messages[T]) local() streams.Serde[T] { return m }

func (messages[T]) messageType() protoreflect.MessageType {
	var zero T
	return any(zero).(proto.Message).ProtoReflect().Type()
}

func (messages[T]) Append(dst []byte, v T) ([]byte, error) {
	message := any(v).(proto.Message)
	if !message.ProtoReflect().IsValid() {
		return dst, errors.New("the Protobuf message is nil")
	}
	// The entries of a map are sorted, because equal keys must have equal bytes.
	return proto.MarshalOptions{Deterministic: true}.MarshalAppend(dst, message)
}

func (m messages[T]) Decode(data []byte, v *T) error {
	message := m.messageType().New().Interface()
	*v = message.(T)
	return proto.Unmarshal(data, message)
}

func (m messages[T]) encoder(s *schema.Registered) (encoder[T], error) {
	indexes, err := s.MessageIndexes(m.messageType().Descriptor().FullName())
	if err != nil {
		return nil, err
	}
	return func(dst []byte, v T) ([]byte, error) { return m.Append(append(dst, indexes...), v) }, nil
}

func (m messages[T]) decoder(_, writer *schema.Registered) (decoder[T], error) {
	want := m.messageType().Descriptor().FullName()
	if _, err := writer.MessageIndexes(want); err != nil {
		return nil, err
	}
	return func(data []byte, v *T) error {
		// Protobuf would decode another message of the file without an error, into the wrong fields.
		name, message, err := writer.CutMessage(data)
		if err != nil {
			return err
		}
		if name != want {
			return fmt.Errorf("the record has the message %s instead of %s", name, want)
		}
		return m.Decode(message, v)
	}, nil
}
