package decode

import (
	"errors"
	"fmt"
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

// maxEnvelopeCacheBytes limits the schema text that one envelopeReader keeps.
const maxEnvelopeCacheBytes = 4 << 20

// envelopeReader reads JSON that may be in the envelope of Connect's JsonConverter. An envelope is an object
// with exactly the members "schema" and "payload", whose schema is null or a valid Connect schema.
type envelopeReader struct {
	known      map[string]*envelopeSchema // by the text of the schema
	knownBytes int

	// Each record repeats its schema, which is often most of its bytes. If a record starts as the last one did,
	// up to the payload, one comparison replaces parsing and hashing the schema.
	last       *envelopeSchema
	lastPrefix string
}

type envelopeSchema struct {
	text   string
	schema *Schema // nil for "schema": null
	valid  bool
}

func (e *envelopeReader) read(text string) (Payload, error) {
	if !mayBeEnvelope(text) {
		return Payload{Format: Plain, Text: text}, nil
	}
	// If the text only starts and ends like an envelope, as with a third member, its payload is not one JSON value.
	if payload, found := e.cutLastPrefix(text); found {
		if p, err := e.last.unwrap(payload); !errors.Is(err, errInvalidJSON) {
			return p, err
		}
	}
	if schema, payload := e.split(text); schema != nil {
		return schema.unwrap(payload)
	}
	return Payload{Format: Plain, Text: text}, nil
}

// unwrap validates and converts a payload.
func (e *envelopeSchema) unwrap(payload string) (Payload, error) {
	text, err := e.schema.convertJSON(payload)
	if err != nil {
		return Payload{}, fmt.Errorf("the payload does not match the schema in its envelope: %w", err)
	}
	return Payload{Format: Envelope, Schema: e.schema, Text: text, Wrapped: Wrapped{e.text, payload}}, nil
}

// mayBeEnvelope rules out most plain JSON by its first member, so that such a record is parsed only once.
func mayBeEnvelope(text string) bool {
	rest, isObject := strings.CutPrefix(skipSpace(text), "{")
	if !isObject {
		return false
	}
	rest = skipSpace(rest)
	if rest, found := strings.CutPrefix(rest, `"schema"`); found {
		rest = skipSpace(strings.TrimPrefix(skipSpace(rest), ":"))
		return strings.HasPrefix(rest, "{") || strings.HasPrefix(rest, "null")
	}
	// Producers that sort their members write the payload first.
	return strings.HasPrefix(rest, `"payload"`) && strings.Contains(rest, `"schema"`)
}

// cutLastPrefix returns what stands in place of the payload, if text starts as the last envelope did.
func (e *envelopeReader) cutLastPrefix(text string) (payload string, found bool) {
	rest, found := strings.CutPrefix(text, e.lastPrefix)
	payload, closed := strings.CutSuffix(trimSpace(rest), "}")
	return trimSpace(payload), found && closed && e.last != nil
}

// isJSON reports whether text is one JSON value.
func isJSON(text string) bool {
	_, ok := value.ParseJSON(text)
	return ok
}

// split returns a nil schema unless text is an envelope.
func (e *envelopeReader) split(text string) (*envelopeSchema, string) {
	var members Wrapped
	schemaFirst := false
	it := value.Fields(text, false)
	for it.Next() {
		switch name := it.Name(); {
		case name == "schema" && members.Schema == "":
			members.Schema = it.Raw()
			schemaFirst = members.Payload == ""
		case name == "payload" && members.Payload == "":
			members.Payload = it.Raw()
		default:
			return nil, ""
		}
	}
	if !it.Valid() || members.Schema == "" || members.Payload == "" {
		return nil, ""
	}
	schema := e.schemaOf(members.Schema)
	if !schema.valid {
		return nil, ""
	}
	if schemaFirst {
		throughPayload := trimSpace(strings.TrimSuffix(trimSpace(text), "}"))
		e.last = schema
		e.lastPrefix = strings.Clone(strings.TrimSuffix(throughPayload, members.Payload))
	}
	return schema, members.Payload
}

func (e *envelopeReader) schemaOf(text string) *envelopeSchema {
	if known := e.known[text]; known != nil {
		return known
	}
	parsed := &envelopeSchema{text: strings.Clone(text), valid: true}
	if text != "null" {
		parsed.schema, parsed.valid = parseConnectSchema(parseTyped(parsed.text))
	}
	if e.known == nil || len(e.known) >= maxSchemas || e.knownBytes > maxEnvelopeCacheBytes {
		e.known = map[string]*envelopeSchema{}
		e.knownBytes = 0
	}
	e.known[parsed.text] = parsed
	e.knownBytes += len(text)
	return parsed
}
