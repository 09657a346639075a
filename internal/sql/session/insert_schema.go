package session

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
)

// An INSERT into a table with format = 'avro', or into a topic with schema validation, must not write plain JSON. This
// file finds the latest schemas of the topic's subjects, and converts the records.

// recordSchemas encode the records of a topic. A part without a codec stays as it is.
type recordSchemas struct {
	topic      string
	key, value *decode.Codec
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
	return slices.ContainsFunc(q.Columns, func(c sql.Column) bool { return c.Name == "_key" })
}

// checkAcceptsJSON rejects a persistent INSERT whose records the topic would reject.
func (c *call) checkAcceptsJSON(ctx context.Context, q *sql.Query) error {
	if keys, values := c.validatedParts(ctx, q); keys || values {
		return sqlstate.Errorf(sqlstate.FeatureNotSupported, "topic %s validates schemas, but %s",
			q.Target, sql.OnlyPlainJSON)
	}
	return nil
}

// targetSchemas returns the schemas with which an INSERT writes.
func (c *call) targetSchemas(ctx context.Context, q *sql.Query) (s recordSchemas, err error) {
	s.topic = q.Target
	keys, values := c.validatedParts(ctx, q)
	if values || q.TargetHasSchema {
		if s.value, err = c.latestSchema(q.Target + "-value"); err != nil {
			return s, err
		}
	}
	// If the topic's producers have a schema for keys too, a plain key would put a row into another partition.
	if keys || s.value != nil && writesKeys(q) {
		if s.key, err = c.latestSchema(q.Target + "-key"); keys || decode.IsTemporary(err) {
			return s, err
		}
	}
	return s, nil
}

func (c *call) latestSchema(subject string) (*decode.Codec, error) {
	var codec *decode.Codec
	err := decode.ErrNoRegistry
	if c.options.Registry != nil {
		codec, err = c.options.Registry(decode.Lookup{Subject: subject, Write: true})
	}
	needs := "the table's format or the topic's validation requires a schema of the subject " + subject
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
	const misfit = "a row does not fit the latest schema of the subject %s-%s: %v"
	if s.value != nil {
		row, _ := value.ParseJSON(string(r.Value)) // the encoder writes valid JSON
		if len(r.Kinds) > 0 {
			row = value.RestoreKind(row, string(r.Kinds))
		}
		r.Kinds = nil // readers get the types from the schema
		if r.Value, err = s.value.Encode(row); err != nil {
			return r, sqlstate.Errorf(sqlstate.InvalidParameterValue, misfit, s.topic, "value", err)
		}
	}
	if s.key != nil && r.Key != nil {
		if r.Key, err = s.key.Encode(keyValue(string(r.Key), s.key.Schema)); err != nil {
			return r, sqlstate.Errorf(sqlstate.InvalidParameterValue, misfit, s.topic, "key", err)
		}
	}
	return r, nil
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
