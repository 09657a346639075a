// Package codec maps Connect's schemas and values to and from Avro, Protobuf and JSON Schema, as
// Confluent's converters do.
//
// A Codec serves a converter, which adds the schema registry and the wire format. AvroFile serves
// a connector that writes Avro files. Neither does any I/O. An Encoder or Decoder belongs to one
// goroutine.
//
// To run the main tests of this package:
//
//	go test ./connect/datagen ./connect/schemaconvert ./connect/s3
package codec

import (
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/data/schema/format"
)

type (
	// An encoder appends a value that is not null, without the schema ID.
	encoder func(dst []byte, value any) ([]byte, error)
	// A decoder reads what follows the schema ID.
	decoder func(data []byte) (*connect.Schema, any, error)
)

// A codec is the part of a converter that depends on the format.
type codec interface {
	// describe returns the text of the format's schema for s, and the full name of its record.
	describe(s *connect.Schema) (text, name string, err error)
	encoder(s *connect.Schema, target format.Schema) (encoder, error)
	decoder(source format.Schema) (decoder, error)
}

// options are the settings that all formats share.
type options struct {
	scrub, keepNulls, noLeadingUnderscore bool
	// fillAbsent gives a property that a JSON object lacks its default, despite keepNulls.
	fillAbsent bool
	exact      *ExactValues // may be nil
}

func optionsOf(c connect.Config) options {
	return options{
		scrub:      c.Bool("scrub.invalid.names"),
		keepNulls:  c.Bool("ignore.default.for.nullables"),
		fillAbsent: !c.IsSet("ignore.default.for.nullables"),
	}
}

type (
	// An Encoder appends a value that is not null.
	Encoder = encoder
	// A Decoder reads a value.
	Decoder = decoder
)

// Codec is the mapping for one format.
type Codec struct{ codec codec }

// Describe returns the text of the format's schema for s, and the full name of its record.
func (c Codec) Describe(s *connect.Schema) (text, name string, err error) { return c.codec.describe(s) }

// Encoder returns the encoder that writes values of s with the target schema.
func (c Codec) Encoder(s *connect.Schema, target format.Schema) (Encoder, error) {
	return c.codec.encoder(s, target)
}

// Decoder returns the decoder for data that was written with the source schema.
func (c Codec) Decoder(source format.Schema) (Decoder, error) { return c.codec.decoder(source) }

// Avro returns the codec for the properties of the Avro converter.
func Avro(c connect.Config) Codec {
	return Codec{avroCodec{
		options:        optionsOf(c),
		metadata:       c.Bool("connect.meta.data"),
		enhanced:       c.Bool("enhanced.avro.schema.support"),
		rejectsUnknown: !strings.EqualFold(c.Original()[convert.UnknownFieldsProperty], "ignore"),
		namesTimes:     c.Bool("ottla.logical.type.names"),
	}}
}

// Protobuf returns the codec for the properties of the Protobuf converter.
func Protobuf(c connect.Config) Codec {
	o := optionsOf(c)
	o.noLeadingUnderscore = true
	return Codec{protoCodec{
		options:       o,
		enhanced:      c.Bool("enhanced.protobuf.schema.support"),
		optionals:     c.Bool("optional.for.nullables"),
		wrappers:      c.Bool("wrapper.for.nullables"),
		rawPrimitives: c.Bool("wrapper.for.raw.primitives"),
		unionIndex:    c.Bool("generate.index.for.unions"),
		intEnums:      c.Bool("int.for.enums"),
		typeNames:     c.Bool("ottla.logical.type.names"),
		nullIsZero:    !c.Bool("optional.for.nullables") && c.IsSet("optional.for.nullables"),

		impliedOptionals: c.Bool("optional.for.nullables") && !c.IsSet("optional.for.nullables"),
		impliedTypeNames: c.Bool("ottla.logical.type.names") && !c.IsSet("ottla.logical.type.names"),
	}}
}

// JSONSchema returns the codec for the properties of the JSON Schema converter.
func JSONSchema(c connect.Config) Codec {
	open := c.Bool("object.additional.properties")
	return Codec{jsonCodec{
		options:       optionsOf(c),
		numeric:       c.String("decimal.format") == "NUMERIC",
		open:          open,
		validate:      c.Bool("json.fail.invalid.schema"),
		impliedClosed: !open && !c.IsSet("object.additional.properties"),

		rejectsUnknown: c.String(convert.UnknownFieldsProperty) == "reject",
	}}
}

// AvroFile returns the schema that the Avro converter would register for s, and an encoder for the
// records of a container file. Unlike in a message, bytes at the top level have a length.
func AvroFile(s *connect.Schema, metadata, enhanced, scrub bool) (*format.Avro, Encoder, error) {
	c := avroCodec{options: options{scrub: scrub, keepNulls: true}, metadata: metadata, enhanced: enhanced}
	text, _, err := c.describe(s)
	if err != nil {
		return nil, nil, err
	}
	a, err := format.ParseAvro(text, nil)
	if err != nil {
		return nil, nil, err
	}
	encode, err := c.nullable(s, a)
	return a, encode, err
}
