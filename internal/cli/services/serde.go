package services

import (
	"cmp"
	"context"
	"io"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/console/payload"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/parquetjson"
	"ottla.dev/ottla/internal/data/schema/lookup"
	"ottla.dev/ottla/internal/text/rawjson"
	"ottla.dev/ottla/internal/text/textfile"
)

// This file lets produce and consume use the schemas in a registry, and the formats that the core build lacks.

// Encoder returns a function from JSON to the wire format, for the latest schema of a subject.
func (services) Encoder(ctx context.Context, e command.Endpoint, subject string) (
	func([]byte) ([]byte, error), map[string]textfile.Type, error,
) {
	return lookup.Registry(rest.RegistryClient(e).GetSchema).Encoder(ctx, subject)
}

// ParquetRows opens a Parquet file for produce.
func (services) ParquetRows(file io.ReaderAt, size int64) (func() ([]byte, error), []string, error) {
	r, err := parquetjson.Open(file, size)
	if err != nil {
		return nil, nil, err
	}
	return r.Next, r.BinaryColumns(), nil
}

// Decoder returns the decoder for a format of consume.
func (s services) Decoder(ctx context.Context, d command.Decoding) (command.RecordDecoder, error) {
	part := decode.ValuePart
	if d.Part == decode.KeyPart.String() {
		part = decode.KeyPart
	}
	switch d.Format {
	case "int":
		return numberDecoder(decode.Integer, part), nil
	case "float":
		return numberDecoder(decode.FloatingPoint, part), nil
	case "msgpack", "cbor":
		return packedDecoder(payload.Format(d.Format), part), nil
	case "auto":
		decoderFor := topicDecoders(rest.LazyRegistry(ctx, d.Registry), d.Subject)
		return func(r *kgo.Record) ([]byte, error) { return detectedJSON(decoderFor(r.Topic), r, part) }, nil
	}
	registry, err := s.SchemaRegistry(ctx, d.Registry)
	if err != nil {
		return nil, err
	}
	decoderFor := topicDecoders(registry, d.Subject)
	return func(r *kgo.Record) ([]byte, error) { return decoderFor(r.Topic).Native(r, part) }, nil
}

func numberDecoder(read func([]byte) (decode.Payload, error), part decode.Part) command.RecordDecoder {
	return func(r *kgo.Record) ([]byte, error) {
		p, err := read(part.Of(r))
		if err != nil {
			return nil, err
		}
		return p.AppendJSON(nil), nil
	}
}

func packedDecoder(format payload.Format, part decode.Part) command.RecordDecoder {
	var decoder payload.Decoder
	return func(r *kgo.Record) ([]byte, error) {
		p := decoder.Decode(r, part, format)
		if p.Format != format {
			return nil, p.Err
		}
		return []byte(p.Text), nil
	}
}

// topicDecoders returns a function that keeps a decoder for each topic. The subject may be empty.
func topicDecoders(registry decode.Registry, subject string) func(topic string) *decode.Decoder {
	decoders := map[string]*decode.Decoder{}
	return func(topic string) *decode.Decoder {
		if decoders[topic] == nil {
			key := cmp.Or(subject, topic+"-key")
			value := cmp.Or(subject, topic+"-value")
			decoders[topic] = decode.NewForSubjects(registry, key, value)
		}
		return decoders[topic]
	}
}

// detectedJSON returns nil for data that is neither JSON nor in another known format.
func detectedJSON(d *decode.Decoder, r *kgo.Record, part decode.Part) ([]byte, error) {
	p, err := d.Part(r, part)
	if err != nil {
		return nil, err
	}
	if p.Typed() {
		return p.AppendJSON(nil), nil
	}
	if decode.HasExactValues(r) && p.Format == decode.Plain {
		return rawjson.Compact([]byte(p.Text)), nil
	}
	return rawjson.Compact(part.Of(r)), nil
}

// SchemaRegistry connects to a registry, so that a command fails before its first record.
func (services) SchemaRegistry(ctx context.Context, e command.Endpoint) (decode.Registry, error) {
	return rest.OpenRegistry(ctx, e)
}
