package catalog

import (
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/statetopic"
)

// An INSERT with --follow reads its inputs from their start. If it is created again, perhaps after DROP QUERY, it writes
// its rows a second time. To notice that, the catalog keeps a record of each such statement, which outlasts the query.

// insertedPrefix starts the key of such a record, and a digest of the statement follows. No entry has such a key.
const insertedPrefix = "/inserted/"

// applyInserted reports whether r is the record of an INSERT, and applies it if so.
func (c *Catalog) applyInserted(r *kgo.Record) bool {
	digest, found := strings.CutPrefix(string(r.Key), insertedPrefix)
	if found {
		c.inserted[digest] = r.Value != nil
	}
	return found
}

// WasInserted reports whether MarkInserted has stored a digest.
func (c *Catalog) WasInserted(digest string) bool { return c.inserted[digest] }

// MarkInserted records that a persistent INSERT with a digest has been created.
func MarkInserted(ctx context.Context, connect statetopic.Connect, digest string) error {
	r := &kgo.Record{Topic: Topic, Key: []byte(insertedPrefix + digest), Value: []byte("{}")}
	return statetopic.Append(ctx, connect, r)
}
