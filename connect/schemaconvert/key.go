package schemaconvert

import (
	"context"
	"errors"
	"net/http"

	"github.com/twmb/franz-go/pkg/sr"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/schema/format"
)

// existingKey returns the latest version of a key's subject if it differs from text only in its spelling, as that of
// Confluent's converter can. The ID is part of a key's bytes, so with a new one each key would move to another
// partition, and compaction would keep its older records. In Avro, both converters write the same text.
func (c *converter) existingKey(
	ctx context.Context, role connect.Role, subject, text string,
) (_ registered, found bool, _ error) {
	if role != connect.RoleKey || c.schemaType == format.TypeAvro || !c.config.Bool("auto.register.schemas") {
		return registered{}, false, nil
	}
	latest, err := c.client.SchemaByVersion(ctx, subject, -1)
	if err != nil {
		return registered{}, false, unlessAbsent("reading the latest version of subject "+subject, err)
	}
	parsed, size, err := c.parse(ctx, latest)
	if isRetriable(err) {
		return registered{}, false, err
	}
	own, ownErr := format.Parse(c.schemaType, text, nil) // register reports its error
	if err != nil || ownErr != nil || !c.codec.Equivalent(own, parsed) {
		return registered{}, false, nil
	}

	// If the subject has the converter's own text too, its keys have been written with that ID.
	ctx, request := c.request(ctx, text)
	if _, err = c.client.LookupSchema(ctx, subject, request); err == nil {
		return registered{}, false, nil
	}
	if err := unlessAbsent("looking up the schema in subject "+subject, err); err != nil {
		return registered{}, false, err
	}
	return registered{id: latest.ID, size: expansion * (size + len(text)), schema: parsed}, true, nil
}

// unlessAbsent returns nil if the registry lacks a schema, or shows none to a client that may only register.
func unlessAbsent(action string, err error) error {
	e, ok := errors.AsType[*sr.ResponseError](err)
	if ok && (e.StatusCode == http.StatusNotFound || e.StatusCode == http.StatusForbidden) {
		return nil
	}
	return registryError(action, err)
}
