package sql

import (
	"hash/maphash"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
)

// Say the rows with id 1 and id 2 are both produced with the Kafka key "a". Compaction removes the first record, and
// from then on a scan finds one row. The table cache does not read records again, so it would keep returning two. It
// therefore accepts only tables whose rows compaction cannot change, whatever cleanup.policy is now:
//
//   - The Kafka key of each record determines its primary key. Otherwise a record of another row could replace it, and
//     compaction also removes the records without a key.
//   - All records of a row have one origin, which means the same Kafka key in the same partition. Otherwise an older
//     record could outlast the row's tombstone.
//
// An index has the same limits; see Filer.checkRecordKey and index/origin.go.

// originOf returns a hash of a record's partition and key, by which compaction decides which records replace each
// other.
func originOf(seed maphash.Seed, r *kgo.Record) value.Value {
	type origin struct {
		partition int32
		key       string
	}
	return value.Int(int64(maphash.Comparable(seed, origin{r.Partition, asString(r.Key)})))
}

// keyChecker compares the primary keys of a declared table's rows with the keys of their records.
type keyChecker struct {
	decoder   *decoder
	parts     []eval
	tombstone kgo.Record
	row       value.Row
	key       []byte
}

// hasCheckableKey reports whether a keyChecker works for a table. The checker keeps a record's headers, so it would
// wrongly conclude that the Kafka key determines a primary key that includes _headers.
func hasCheckableKey(t Table) bool { return !slices.Contains(t.PrimaryKey, "_headers") }

// newKeyChecker returns a checker for the primary key, given as expressions over the columns of s.
func newKeyChecker(q *Query, s *scan, keys []*expr) *keyChecker {
	// Decode only the key columns, with a copy of the scan, so that the query's own layout stays intact.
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
	// Decode a copy without the value. It keeps the headers, because they may have the ID of the key's schema.
	c.tombstone = kgo.Record{Topic: r.Topic, Partition: r.Partition, Offset: -1, Key: r.Key, Headers: r.Headers}
	clear(c.row)
	c.decoder.decodeRecord(&c.tombstone, c.row)
	c.key = c.key[:0]
	for _, part := range c.parts {
		c.key = value.AppendKey(c.key, part(c.row))
	}
	return asString(c.key) == asString(primaryKey)
}
