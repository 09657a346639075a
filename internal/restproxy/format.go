package restproxy

import (
	"context"
	"encoding/base64"
	"errors"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/lookup"
	"ottla.dev/ottla/internal/text/rawjson"
)

// A format is how a key or value is embedded in the JSON of a request or response.
type format string

const (
	formatBinary     format = "binary" // a string of base64
	formatJSON       format = "json"
	formatText       format = "text" // a string, stored without its quotes
	formatAvro       format = "avro"
	formatProtobuf   format = "protobuf"
	formatJSONSchema format = "jsonschema"

	formatNames = "json, binary, text, avro, protobuf or jsonschema"
)

func parseFormat(name string) (format, bool) {
	f := format(strings.ToLower(name))
	return f, f == formatBinary || f == formatJSON || f == formatText || f.hasSchema()
}

func (f format) hasSchema() bool {
	return f == formatAvro || f == formatProtobuf || f == formatJSONSchema
}

// schemaSource adapts a registry client to package lookup.
func schemaSource(call restclient.Call) lookup.Registry {
	return func(ctx context.Context, path string, into any) error {
		err := call.Get(ctx, path, into)
		if err != nil && !lookup.Rejected(restclient.Status(err)) {
			return decode.Unavailable(err)
		}
		return err
	}
}

// A recordDecoder converts stored keys and values to the JSON of a format. One goroutine may use it at a time.
type recordDecoder struct {
	format format
	codecs decode.Registry // nil without a registry
}

// newRecordDecoder returns a decoder that fetches schemas until ctx ends. The registry may be nil.
func newRecordDecoder(ctx context.Context, f format, registry restclient.Call) *recordDecoder {
	d := &recordDecoder{format: f}
	if registry != nil {
		d.codecs = schemaSource(registry).Codecs(ctx)
	}
	return d
}

// appendPart appends the key or value of a record. decode.IsTemporary reports whether an error lies with the registry.
func (d *recordDecoder) appendPart(dst []byte, r *kgo.Record, part decode.Part) ([]byte, error) {
	data := part.Of(r)
	switch {
	case data == nil:
		return append(dst, "null"...), nil
	case d.format == formatBinary:
		return append(base64.StdEncoding.AppendEncode(append(dst, '"'), data), '"'), nil
	case d.format == formatText:
		return rawjson.AppendString(dst, rawjson.View(data), rawjson.Go), nil
	case d.format == formatJSON:
		text, ok := rawjson.Validate(rawjson.View(data), false)
		if !ok || !utf8.Valid(data) {
			return dst, errors.New("the data is not JSON")
		}
		return append(dst, text...), nil
	}
	frame, ok := decode.FrameOf(r, part)
	if !ok && part == decode.KeyPart && utf8.Valid(data) { // many producers pair StringSerializer with a schema
		return rawjson.AppendString(dst, rawjson.View(data), rawjson.Go), nil
	}
	if !ok {
		return dst, decode.ErrNoSchemaID
	}
	if d.codecs == nil {
		return dst, decode.ErrNoRegistry
	}
	codec, err := d.codecs(decode.Lookup{Subject: r.Topic + "-" + part.String(), ID: frame.ID})
	if err != nil {
		return dst, err
	}
	text, err := codec.Standard(frame.Data)
	return append(dst, text...), err
}
