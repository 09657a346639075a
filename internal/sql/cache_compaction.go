package sql

import (
	"hash/maphash"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
)

// The cache does not read records again, so it would not notice that compaction has removed some. It therefore takes
// only tables whose rows compaction cannot change, whatever cleanup.policy is now:
//
//   - The key of each record determines its primary key. Otherwise a record of another row could replace it, and
//     compaction also removes the records without a key.
//   - All records of a row have one origin: the same key in the same partition. Otherwise an older one could outlast
//     the row's tombstone.
//
// An index has the same limits; see Filer.checkRecordKey and index/origin.go.

// originOf returns a hash of what compaction takes for the identity of a record.
func originOf(seed maphash.Seed, r *kgo.Record) value.Value {
	type origin struct {
		partition int32
		key       string
	}
	return value.Int(int64(maphash.Comparable(seed, origin{r.Partition, view(r.Key)})))
}

// keyChecker compares the primary keys of a declared table's rows with the keys of their records.
type keyChecker struct {
	decoder   *decoder
	parts     []eval
	tombstone kgo.Record
	row       value.Row
	key       []byte
}

// hasCheckableKey is false if a keyChecker would take a part of a table's primary key for one of the record's key.
func hasCheckableKey(t Table) bool { return !slices.Contains(t.PrimaryKey, "_headers") }

// newKeyChecker takes the primary key in terms of the scan.
func newKeyChecker(q *Query, s *scan, keys []*expr) *keyChecker {
	narrow := *s
	narrow.layout = withColumns(nil, keys...)
	return &keyChecker{
		decoder: newDecoder(&narrow, q.options.Registry),
		parts:   compiler{functions: q.functions, layout: narrow.layout}.all(keys),
		row:     make(value.Row, len(narrow.layout)),
	}
}

// determines reports whether a tombstone with the key of a record would delete the row of a primary key.
func (c *keyChecker) determines(r *kgo.Record, primaryKey []byte) bool {
	// The headers may have the ID of the key's schema.
	c.tombstone = kgo.Record{Topic: r.Topic, Partition: r.Partition, Offset: -1, Key: r.Key, Headers: r.Headers}
	clear(c.row)
	c.decoder.decodeRecord(&c.tombstone, c.row)
	c.key = c.key[:0]
	for _, part := range c.parts {
		c.key = value.AppendKey(c.key, part(c.row))
	}
	return view(c.key) == view(primaryKey)
}
