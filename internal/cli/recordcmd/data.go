package recordcmd

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/text/rawjson"
	"ottla.dev/ottla/internal/text/textfile"
)

// coding converts keys or values between their bytes in a record and their text form.
type coding struct {
	kind     string                                           // "text" (or ""), "json", "hex" or "schema"
	toJSON   func(r *kgo.Record, data []byte) ([]byte, error) // see RecordDecoder
	fromJSON func([]byte) ([]byte, error)
	fields   map[string]textfile.Type
}

// isText reports whether the input of the coding must be valid UTF-8.
func (c coding) isText() bool { return c.kind == "json" || c.kind == "schema" }

const codingHelp = `  text                        unchanged bytes
  json                        JSON; -o json embeds it unquoted, and layouts can use its fields
  hex                         hexadecimal digits
  avro:FILE                   Avro with the schema in FILE, represented as JSON
  protobuf:FILE[:MESSAGE]     Protobuf with the .proto file FILE, represented as JSON
  registry[:SUBJECT]          Avro, Protobuf or JSON Schema from the schema registry at --registry,
                              represented as JSON. Reading uses the schema ID in each record, in the
                              context of SUBJECT (default: TOPIC-key or TOPIC-value). Writing uses
                              the latest schema of SUBJECT, and of a Protobuf schema its first message.
  auto                        (reading only) detects JSON, Connect's schema envelope and schema IDs, and
                              shows the payload with decimals, dates and times as SQL does
  int, float                  (reading only) the big-endian numbers of Kafka's serializers
  msgpack, cbor               (reading only) MessagePack or CBOR, represented as JSON

With a FILE, the five-byte prefix that schema registry serializers add to Avro and Protobuf data
is skipped when reading, and is not added when writing.`

// registryCoding returns the coding of a format that Services provides, for a subject or, if that is empty, for
// the subject of the topic's "key" or "value".
type registryCoding func(format, subject, part string) (coding, error)

// registryFlag adds --registry to cmd. The function that it returns binds the flag to a topic.
func registryFlag(
	h command.Host, cmd *cobra.Command, c *command.Cluster, writing bool,
) func(topic string) registryCoding {
	url := cmd.Flags().String("registry", "",
		"`URL` of the schema registry (default: the profile's or the cluster's; environment: OTTLA_REGISTRY_URL)")
	return func(topic string) registryCoding {
		return func(format, subject, part string) (found coding, err error) {
			found.kind = "schema"
			registry := c.Endpoint(*url, serviceaddr.RegistryURLEnv)
			switch {
			case h.Services == nil:
				err = command.CoreBuildError(format)
			case writing && format != "registry":
				err = fmt.Errorf("the format %s is only for reading", format)
			case writing:
				found.fromJSON, found.fields, err = h.Services.Encoder(cmd.Context(), registry,
					cmp.Or(subject, topic+"-"+part))
			default:
				var decode command.RecordDecoder
				decoding := command.Decoding{Format: format, Part: part, Subject: subject, Registry: registry}
				decode, err = h.Services.Decoder(cmd.Context(), decoding)
				found.toJSON = func(r *kgo.Record, _ []byte) ([]byte, error) { return decode(r) }
			}
			if err != nil { // not wrapped, so that it does not pass for a network error of the cluster
				return found, fmt.Errorf("--%s-as: %v", part, err) //nolint:errorlint // see above
			}
			return found, nil
		}
	}
}

// newCoding parses the value of --key-as or --value-as.
func newCoding(h command.Host, flag, word string, registry registryCoding) (coding, error) {
	switch word {
	case "", "text", "json", "hex":
		return coding{kind: word}, nil
	case "auto", "int", "float", "msgpack", "cbor":
		return registry(word, "", strings.TrimSuffix(flag, "-as"))
	}
	language, file, _ := strings.Cut(word, ":")
	if language == "registry" {
		return registry(language, file, strings.TrimSuffix(flag, "-as"))
	}
	open, ok := h.Schemas[language]
	if !ok || file == "" {
		if (language == "avro" || language == "protobuf") && file != "" {
			return coding{}, fmt.Errorf(
				"--%s %s: this binary was built without schema support (-tags core); use the full build", flag, word)
		}
		return coding{}, command.UsageErrorf(
			"invalid --%s %q: expected text, json, hex, avro:FILE, protobuf:FILE or registry; "+
				"for reading also auto, int or float", flag, word)
	}
	to, from, fields, err := open(file, os.ReadFile)
	if err != nil {
		return coding{}, fmt.Errorf("--%s: %w", flag, err)
	}
	toJSON := func(_ *kgo.Record, data []byte) ([]byte, error) { return to(data) }
	return coding{"schema", toJSON, from, fields}, nil
}

// read converts the bytes of a key or value of a record to their printable form.
func (c coding) read(r *kgo.Record, b []byte) (datum, error) {
	switch {
	case b == nil:
	case c.kind == "hex":
		return datum{text: hex.AppendEncode([]byte{}, b)}, nil
	case c.kind == "json":
		if line := rawjson.Compact(b); line != nil {
			return datum{line, true}, nil
		}
	case c.kind == "schema":
		if text, err := c.toJSON(r, b); text != nil || err != nil {
			return datum{text, true}, err
		}
	}
	return datum{text: b}, nil
}

// write converts input text to the bytes of a key or value.
func (c coding) write(text []byte) ([]byte, error) {
	switch {
	case text == nil:
	case c.kind == "hex":
		return hex.AppendDecode([]byte{}, text)
	case c.kind == "json" && !rawjson.Valid(rawjson.View(text)):
		return nil, textfile.JSONError(text)
	case c.kind == "schema":
		return c.fromJSON(text)
	}
	return text, nil
}

// datum is a key or value in printable form.
type datum struct {
	text []byte // nil for a null key or value
	json bool   // text is JSON
}

func (d datum) String() string { return string(d.text) }

// MarshalJSON encodes JSON unchanged, other UTF-8 text as a string, and binary data as {"hex":
// …}.
func (d datum) MarshalJSON() ([]byte, error) { return d.appendJSON(nil), nil }

func (d datum) appendJSON(dst []byte) []byte {
	switch {
	case d.text == nil:
		return append(dst, "null"...)
	case d.json:
		return append(dst, rawjson.WithoutSpace(d.text, rawjson.NewBuffer)...)
	case !utf8.Valid(d.text):
		return append(hex.AppendEncode(append(dst, `{"hex":"`...), d.text), `"}`...)
	}
	return rawjson.AppendString(dst, rawjson.View(d.text), rawjson.Go)
}

type hexed struct {
	Hex string `json:"hex"`
}

// Fields returns the parsed JSON for use in layouts, or nil if the datum is not JSON. Of an object, it parses only the
// members with which a path of names and dots can start.
func (d datum) Fields(path string) any {
	members := map[string]any{}
	it := rawjson.Members(rawjson.View(d.text), false)
	for it.Next() {
		if rest, ok := strings.CutPrefix(path, it.Name()); ok && (rest == "" || rest[0] == '.') {
			members[it.Name()] = parseMember(it.Raw())
		}
	}
	if !it.Valid() {
		return parseJSON(d.text)
	}
	return members
}

// parseMember is parseJSON for valid JSON, without the cost of a decoder for the usual keys.
func parseMember(raw string) any {
	if rawjson.SkipNumber(raw, 0) > 0 {
		return json.Number(raw)
	}
	if _, plain := rawjson.SkipString(raw, 0); plain {
		return raw[1 : len(raw)-1]
	}
	return parseJSON([]byte(raw))
}

// parseJSON returns the first value in text, or nil.
func parseJSON(text []byte) any {
	var v any
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.UseNumber()
	if dec.Decode(&v) != nil {
		return nil
	}
	return v
}

// parseDatum is the inverse of datum.MarshalJSON. It takes valid, compact JSON, and returns nil for null.
func parseDatum(raw json.RawMessage) ([]byte, error) {
	raw = bytes.TrimSpace(raw)
	if len(raw) == 0 || string(raw) == "null" {
		return nil, nil
	}
	text := rawjson.View(raw)
	if text[0] == '"' {
		return rawjson.AppendUnescaped(make([]byte, 0, len(text)), text[1:len(text)-1]), nil
	}
	if start := `{"hex"`; len(text) < len(start) || !strings.EqualFold(text[:len(start)], start) {
		return raw, nil
	}
	var h hexed
	strict := json.NewDecoder(bytes.NewReader(raw))
	strict.DisallowUnknownFields()
	if strict.Decode(&h) == nil && h.Hex != "" {
		return hex.DecodeString(h.Hex)
	}
	return raw, nil
}
