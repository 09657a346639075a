package session

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
)

// One record of plain JSON stops every consumer of a topic of Avro. So a statement writes with the latest schemas of the
// topic's subjects if there are any, and is refused if the topic needs a format that it cannot write. What a topic needs
// shows in its last records, in its schema validation, and in the format of its table.

const (
	misfit      = "a row does not fit the latest schema of the subject %s-%s: %v"
	bitsPerByte = 8
)

// recordSchemas encode the records of a topic. A part without a codec stays as it is.
type recordSchemas struct {
	topic      string
	key, value *decode.Codec
	// keySize is the length of the topic's keys if they are binary integers, and otherwise 0.
	keySize int
}

// validatedParts reports which of the parts that a query writes need a schema ID. If the topic's configs cannot be
// read, it reports none, and the broker decides.
func (c *call) validatedParts(ctx context.Context, q *sql.Query) (keys, values bool) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	// A denied request would appear in the audit log for each INSERT.
	rights, _ := admin.ReadTopicRights(ctx, c.client, q.Target)
	if len(rights) != 1 || !rights[0].Allows(kmsg.ACLOperationDescribeConfigs) {
		return false, false
	}
	rules, _ := admin.SchemaRules(ctx, c.client, q.Target)
	for _, rule := range rules {
		keys = keys || rule.Part == "key" && writesKeys(q)
		values = values || rule.Part == "value"
	}
	return keys, values
}

func writesKeys(q *sql.Query) bool {
	return q.KeyedTarget() != nil ||
		slices.ContainsFunc(q.Columns, func(c sql.Column) bool { return c.Name == "_key" })
}

// checkAcceptsJSON rejects a persistent INSERT into a topic that has another format than plain JSON.
func (c *call) checkAcceptsJSON(ctx context.Context, q *sql.Query) error {
	if keys, values := c.validatedParts(ctx, q); keys || values {
		return sqlstate.Errorf(sqlstate.FeatureNotSupported, "topic %s validates schemas, but %s",
			q.Target, sql.OnlyPlainJSON)
	}
	found, err := c.formatsOf(ctx, q)
	if err != nil {
		return err
	}
	s, err := c.targetSchemas(ctx, q, found)
	if err == nil && (s.key != nil || s.value != nil || s.keySize > 0) {
		return sqlstate.Errorf(sqlstate.FeatureNotSupported, "topic %s has another format than JSON, but %s",
			q.Target, sql.OnlyPlainJSON)
	}
	return err
}

// formatsOf returns the formats in the last records of a statement's target, if the user may read them.
func (c *call) formatsOf(ctx context.Context, q *sql.Query) (sql.RecordFormats, error) {
	if allowed, err := c.access(ctx, q.Target); err != nil || !allowed.read {
		return sql.RecordFormats{}, err
	}
	return q.TargetFormats(ctx, c.source())
}

// targetSchemas returns the schemas with which a statement writes.
func (c *call) targetSchemas(ctx context.Context, q *sql.Query, found sql.RecordFormats) (s recordSchemas, err error) {
	s.topic = q.Target
	if found.ValueEnvelope && q.WritesValues() || found.KeyEnvelope && writesKeys(q) && q.WritesValues() {
		return s, sqlstate.Errorf(sqlstate.FeatureNotSupported, "topic %s has JSON in the envelope of Kafka Connect, "+
			"which SQL does not write; use `ottla produce`, or write to another topic", q.Target)
	}
	keys, values := c.validatedParts(ctx, q)
	if q.WritesValues() {
		s.value, err = c.schemaOfPart(q.Target+"-value", values || q.TargetHasSchema || found.ValueSchema)
	}
	if err == nil && writesKeys(q) {
		s.key, err = c.schemaOfPart(q.Target+"-key", keys || found.KeySchema)
		s.keySize = found.KeySize
	}
	return s, err
}

// schemaOfPart returns nil if a subject has no schema, and need not have one.
func (c *call) schemaOfPart(subject string, isRequired bool) (*decode.Codec, error) {
	if isRequired {
		return c.latestSchema(subject)
	}
	if c.options.Registry == nil {
		return nil, nil //nolint:nilnil // see above
	}
	codec, err := c.options.Registry(decode.Lookup{Subject: subject, Write: true, Optional: true})
	if decode.IsNotWritable(err) {
		return nil, sqlstate.With(sqlstate.ObjectNotInPrerequisiteState, err)
	} else if err != nil { // topics of JSON must stay writable while the registry is down
		return nil, nil //nolint:nilnil,nilerr // see above
	}
	return codec, nil
}

func (c *call) latestSchema(subject string) (*decode.Codec, error) {
	var codec *decode.Codec
	err := decode.ErrNoRegistry
	if c.options.Registry != nil {
		codec, err = c.options.Registry(decode.Lookup{Subject: subject, Write: true})
	}
	needs := "the format of the topic requires a schema of the subject " + subject
	switch {
	case err == nil:
		return codec, nil
	case errors.Is(err, decode.ErrNoRegistry):
		err = fmt.Errorf("%s, but no schema registry was found; start one, or name it with --registry", needs)
	case decode.IsTemporary(err):
		return nil, fmt.Errorf("%s: %w", needs, err)
	default:
		err = fmt.Errorf("%s: %w\nRegister one with `ottla schema register %s FILE`", needs, err, subject)
	}
	return nil, sqlstate.With(sqlstate.ObjectNotInPrerequisiteState, err)
}

// encode converts a record from plain JSON.
func (s recordSchemas) encode(r sql.Encoded) (_ sql.Encoded, err error) {
	if s.value != nil && r.Value != nil {
		row, isJSON := value.ParseJSON(string(r.Value))
		if !isJSON { // it comes from a column _value
			row = value.String(string(r.Value))
		}
		if len(r.Kinds) > 0 {
			row = value.RestoreKind(row, string(r.Kinds))
		}
		r.Kinds = nil // readers get the types from the schema
		if r.Value, err = s.value.Encode(row); err != nil {
			return r, sqlstate.Errorf(sqlstate.InvalidParameterValue, misfit, s.topic, "value", err)
		}
	}
	r.Key, err = s.encodeKey(r.Key)
	return r, err
}

// encodeKey converts a key from text.
func (s recordSchemas) encodeKey(key []byte) (_ []byte, err error) {
	switch {
	case key == nil:
	case s.key != nil:
		if key, err = s.key.Encode(keyValue(string(key), s.key.Schema)); err != nil {
			return nil, sqlstate.Errorf(sqlstate.InvalidParameterValue, misfit, s.topic, "key", err)
		}
	case s.keySize > 0:
		n, err := strconv.ParseInt(string(key), 10, s.keySize*bitsPerByte)
		if err != nil {
			return nil, sqlstate.Errorf(sqlstate.NumericValueOutOfRange,
				"the keys of topic %s are integers of %d bytes, and cannot be %.40q", s.topic, s.keySize, key)
		}
		key = binary.BigEndian.AppendUint64(nil, uint64(n))
		key = key[len(key)-s.keySize:]
	}
	return key, nil
}

// keyValue reads the text of a key as its schema requires. The key 7 also fills a record whose only field is id.
func keyValue(text string, s *decode.Schema) value.Value {
	parsed, isJSON := value.ParseJSON(text)
	wraps := s != nil && len(s.Fields) == 1 && parsed.Kind != value.Object
	of := s
	if wraps {
		of = s.Fields[0].Schema
	}
	if !isJSON || of != nil && of.Kind == value.Text {
		parsed = value.String(text)
	}
	if wraps {
		name := value.AppendQuoted(nil, s.Fields[0].Name)
		parsed, _ = value.ParseJSON(fmt.Sprintf("{%s:%s}", name, value.AppendRecordJSON(nil, parsed)))
	}
	return parsed
}

// explainInvalid adds the cause and the remedy to an INVALID_RECORD.
func explainInvalid(ctx context.Context, client *kgo.Client, err error) error {
	failed, ok := errors.AsType[writeError](err)
	if !ok || !errors.Is(err, kerr.InvalidRecord) {
		return err
	}
	configs, _ := admin.ConfigValues(ctx, client, admin.TopicResource(failed.topic)) // they only narrow down the cause
	return admin.ExplainInvalidRecord(failed.cause, failed.topic, configs, admin.RecordRemedies{
		Schema: "INSERT adds it if you have DescribeConfigs on the topic, and use the same registry as the brokers",
		Key:    "set them with a column named _key, or a PRIMARY KEY",
	})
}
