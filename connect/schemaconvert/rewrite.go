package schemaconvert

import (
	"context"
	"encoding/binary"
	"fmt"

	"ottla.dev/ottla/connect"
)

// Rewrite encodes a value that Decode has made of original, and that the caller has changed, with the same schema
// ID. Encode might register another schema, because a decoded one need not have all of the original's details.
func (c *converter) Rewrite(
	ctx context.Context, target connect.Target, original []byte, schema *connect.Schema, value any,
) ([]byte, error) {
	prefix, _, err := splitID(target, original)
	if err != nil || len(prefix) != idPrefixSize {
		return c.Encode(ctx, target, schema, value)
	}
	id := int(binary.BigEndian.Uint32(prefix[1:]))
	key := writerKey{schema, target.Topic, target.Role}
	if w := c.writers.Entries[key]; w == nil || w.id != id {
		var subject string
		if part, strategy := c.strategy(target.Role); strategy == topicNameStrategy {
			subject = target.Topic + "-" + part
		}
		found, err := c.schemaAt(ctx, idPath(id), subject)
		if err != nil {
			return nil, registryError(fmt.Sprint("reading schema ", id), err)
		}
		parsed, size, err := c.parse(ctx, found)
		if err != nil {
			return nil, fmt.Errorf("schema %d: %w", id, err)
		}
		encode, err := c.codec.Encoder(schema, parsed)
		if err != nil {
			return nil, fmt.Errorf("cannot write with schema %d: %w", id, err)
		}
		c.writers.Put(key, &writer{id: id, encode: encode}, expansion*size)
	}
	return c.Encode(ctx, target, schema, value)
}
