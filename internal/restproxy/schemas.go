package restproxy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema"
	"ottla.dev/ottla/internal/data/schema/lookup"
	"ottla.dev/ottla/internal/sys/intake"
)

const (
	// schemaLifetime is how long a new latest version, or the deletion of a version, can go unnoticed.
	schemaLifetime = 10 * time.Second
	maxSchemaBytes = 1 << 20
)

// A schemaRef is how a request selects the schema of a key or value. Without text, id and version, it selects the
// subject's latest version.
type schemaRef struct {
	topic             string
	part              decode.Part
	format            format // empty if the registry decides
	subject, strategy string // at most one
	text              string
	id, version       int
}

// A subjectSchema is a resolved schemaRef.
type subjectSchema struct {
	*lookup.Writer
	subject string
}

func (s *subjectSchema) format() format {
	switch s.Format {
	case decode.Avro:
		return formatAvro
	case decode.Protobuf:
		return formatProtobuf
	default:
		return formatJSONSchema
	}
}

func (f format) registryType() string {
	return strings.ToUpper(strings.TrimSuffix(string(f), "schema"))
}

// schema resolves a reference, and registers its text if the subject lacks it.
func (x *exchange) schema(ctx context.Context, ref schemaRef) (*subjectSchema, error) {
	if x.caller.Registry == nil {
		return nil, errorf(codeRegistry, "the %s needs a schema, but the REST proxy has no schema registry", ref.part)
	}
	if len(ref.text) > maxSchemaBytes {
		return nil, errorf(http.StatusRequestEntityTooLarge, "the schema is larger than %d bytes; register it, and "+
			"send its ID", maxSchemaBytes)
	}
	client, err := x.client()
	if err != nil {
		return nil, err
	}
	ref.strategy = cmp.Or(ref.strategy, x.proxy.cfg.Defaults.strategies[ref.part])
	key := ref
	digest := sha256.Sum256([]byte(ref.text)) // the text is a view, and would keep the whole request in memory
	key.text = string(digest[:])
	if s, ok := client.schemas.get(key); ok {
		return s, nil
	}
	s, err := ref.resolve(ctx, restclient.Registry{Call: x.caller.Registry})
	if err != nil {
		return nil, errorf(registryCode(err), "%s schema: %.1000v", ref.part, err)
	}
	client.schemas.put(key, s, schemaLifetime)
	return s, nil
}

func registryCode(err error) int {
	switch status := restclient.Status(err); {
	case errors.As(err, new(*Error)):
		return codeOf(err)
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return codeDenied
	case status == http.StatusUnprocessableEntity:
		return codeInvalidSchema
	case status >= http.StatusInternalServerError, status == 0 && codeOf(err) == codeUnavailable:
		return codeUnavailable
	}
	return codeRegistry
}

func (ref schemaRef) resolve(ctx context.Context, registry restclient.Registry) (*subjectSchema, error) {
	source := schemaSource(registry.Call)
	subject, err := ref.subjectName(ctx, source)
	if err != nil {
		return nil, err
	}
	version, err := ref.versionIn(ctx, registry, subject)
	if err != nil {
		return nil, fmt.Errorf("subject %q: %w", subject, err)
	}
	writer, err := source.Writer(ctx, subject, version)
	if err != nil {
		if ref.format == "" && ref.subject == "" && version == "latest" && restclient.IsNotFound(err) {
			return nil, fmt.Errorf(
				`subject %q not found; for data without a schema, set "type" to JSON, STRING or BINARY`, subject)
		}
		return nil, fmt.Errorf("subject %q: %w", subject, err)
	}
	s := &subjectSchema{Writer: writer, subject: subject}
	if ref.format != "" && ref.format != s.format() {
		return nil, fmt.Errorf("schema %d has the format %s, but the request has %s", s.ID, s.format(), ref.format)
	}
	return s, nil
}

func (ref schemaRef) subjectName(ctx context.Context, source lookup.Registry) (string, error) {
	if ref.subject != "" {
		return ref.subject, nil
	}
	switch ref.strategy {
	case "", "TOPIC_NAME":
		return ref.topic + "-" + ref.part.String(), nil
	case "RECORD_NAME":
		return ref.recordName(ctx, source)
	case "TOPIC_RECORD_NAME":
		name, err := ref.recordName(ctx, source)
		return ref.topic + "-" + name, err
	}
	return "", errorf(http.StatusBadRequest,
		"subject_name_strategy must be TOPIC_NAME, RECORD_NAME or TOPIC_RECORD_NAME")
}

func (ref schemaRef) recordName(ctx context.Context, source lookup.Registry) (name string, err error) {
	if ref.text != "" {
		parsed, err := schema.NewRegistered(ref.format.registryType(), ref.text, nil)
		if err != nil {
			return "", errorf(codeInvalidSchema, "%v", err)
		}
		name = parsed.RecordName
	} else if ref.id != 0 {
		name, err = source.RecordName(ctx, uint32(ref.id))
	}
	if err == nil && name == "" {
		err = errorf(http.StatusBadRequest, "%s needs the schema or schema_id of a named record", ref.strategy)
	}
	return name, err
}

func (ref schemaRef) versionIn(ctx context.Context, registry restclient.Registry, subject string) (string, error) {
	switch {
	case ref.version != 0:
		return strconv.Itoa(ref.version), nil
	case ref.id != 0:
		versions, err := registry.VersionsWithID(ctx, ref.id, subject)
		newest := 0
		for _, v := range versions {
			if v.Subject == subject {
				newest = max(newest, v.Version)
			}
		}
		if err == nil && newest == 0 {
			err = fmt.Errorf("schema %d is not registered under this subject", ref.id)
		}
		return strconv.Itoa(newest), err
	case ref.text != "":
		// The lookup comes first, because it also works for a caller who may not register schemas.
		content := restclient.Content{Type: ref.format.registryType(), Schema: ref.text}
		submission := restclient.Submission{Subject: subject, Content: content}
		v, err := registry.LookUp(ctx, submission)
		if restclient.IsNotFound(err) {
			v, err = registry.Register(ctx, submission)
		}
		if err == nil && v.Version == 0 {
			v, err = registry.LookUp(ctx, submission)
		}
		return strconv.Itoa(v.Version), err
	}
	return "latest", nil
}

// encode converts JSON to the wire format. Null is a tombstone, whatever the schema allows.
func (s *subjectSchema) encode(x *exchange, raw []byte) ([]byte, error) {
	if raw == nil {
		return nil, nil
	}
	convert := s.FromEither
	switch x.proxy.cfg.DecimalStrings {
	case DecimalBytes:
		convert = s.FromStandard
	case DecimalNumbers:
		convert = s.FromJSON
	case DecimalAuto:
	}
	data, err := convert(raw)
	if errors.Is(err, schema.ErrAmbiguousDecimal) {
		return nil, fmt.Errorf("%w, or set the proxy's ottla.rest.decimal.strings to bytes or numbers", err)
	} else if err != nil {
		return nil, fmt.Errorf("the data does not fit schema %d: %w", s.ID, err)
	}
	return s.Frame(data), nil
}

// encodingMemory estimates the memory of encode, whose libraries build a tree of the data.
func encodingMemory(raw []byte) int64 {
	shape, _ := intake.Scan(raw) // fails only at a depth that the parser has rejected
	return intake.Weights{Bytes: 6, Objects: 400, Elements: 80, Members: 100}.Memory(shape)
}
