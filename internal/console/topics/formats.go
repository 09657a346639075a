package topics

import (
	"cmp"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/console/payload"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
)

// formatOptions returns the formats that the user can choose. part is "Key" or "Value".
func formatOptions(part string) []ui.Option {
	options := []ui.Option{
		{Label: "detect"},
		{Value: string(payload.JSON), Label: "JSON"},
		{Value: string(payload.Text), Label: "text"},
		{Value: string(payload.Hex), Label: "hex"},
		{Value: string(payload.Integer), Label: "integer"},
		{Value: string(payload.Float), Label: "float"},
		{Value: string(payload.Registry), Label: "registry"},
		{Value: string(payload.Protobuf), Label: "Protobuf"},
		{Value: string(payload.MessagePack), Label: "MessagePack"},
		{Value: string(payload.CBOR), Label: "CBOR"},
	}
	for i := range options {
		options[i].Label = part + ": " + options[i].Label
	}
	return options
}

// parseFormats reads the parameters key-format and value-format, and the older parameter format.
func parseFormats(r *web.Request) (payload.Formats, error) {
	var older payload.Formats
	switch format := payload.Format(r.Value("format")); format {
	case payload.Decoded:
	case "integer-key":
		older.Key = payload.Integer
	case payload.Hex:
		older = payload.Formats{Key: format, Value: format}
	default:
		older.Value = format
	}
	formats := payload.Formats{
		Key:   cmp.Or(payload.Format(r.Value("key-format")), older.Key),
		Value: cmp.Or(payload.Format(r.Value("value-format")), older.Value),
	}
	for _, format := range []payload.Format{formats.Key, formats.Value} {
		if !slices.ContainsFunc(formatOptions(""), func(o ui.Option) bool { return o.Value == string(format) }) {
			return payload.Formats{}, fmt.Errorf("invalid format %q", format)
		}
	}
	return formats, nil
}

// formatName names the format of a payload without a schema ID.
func formatName(format payload.Format) string {
	return map[payload.Format]string{
		payload.JSON:        "JSON",
		payload.Decoded:     "JSON with a Connect schema",
		payload.Text:        "Text",
		payload.Hex:         "Binary",
		payload.Protobuf:    "Protobuf without a schema",
		payload.MessagePack: "MessagePack",
		payload.CBOR:        "CBOR",
		payload.Integer:     "Big-endian integer",
		payload.Float:       "Big-endian floating-point number",
		payload.Internal:    "Coordinator record",
	}[format]
}
