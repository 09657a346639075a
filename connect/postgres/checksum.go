package postgres

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"

	"github.com/cespare/xxhash/v2"

	"ottla.dev/ottla/connect/internal/cdc"
)

// A migration tool may rebuild a table by copying its rows, dropping the original and renaming the copy. The connector
// sees a new table under the old name, and would have to write all rows to the topic again. To avoid that, the offset
// keeps a checksum of the topic's rows. If the new table has the same checksum, nothing is written. The same holds for
// a new table that received only inserts before it was added to the publication.
//
// A checksum is the sum of the rows' hashes. An update or delete must subtract the old row's hash, and the stream has
// the whole old row only with REPLICA IDENTITY FULL. Whenever a checksum cannot be maintained, it is dropped. That is
// always safe, because a table without a checksum is simply read again.

const (
	// maxChecksums bounds the checksums, which are copied for each transaction that changes one.
	maxChecksums = 64
	// maxLastingChecksums bounds the checksums that snapshots create. The rest of maxChecksums is reserved for new
	// tables, which need a checksum only until they are published.
	maxLastingChecksums = maxChecksums / 2
)

// checksums maps a table's qualified name to the checksum of its topic. An entry is valid only if topicState.Summed is
// set, and a missing entry then means 0, the checksum of an empty topic. Offsets share the map, so it must not be
// modified once it is in use.
type checksums map[string]uint64

// with returns the checksums after some of them have changed.
func (c checksums) with(changed checksums) checksums {
	if len(changed) == 0 {
		return c
	}
	next := checksums{}
	maps.Copy(next, c)
	maps.Copy(next, changed)
	return next
}

// within returns the checksums that a topic map still uses.
func (c checksums) within(l *topicMap) checksums {
	next := maps.Clone(c)
	maps.DeleteFunc(next, func(name string, _ uint64) bool { return !l.Topics[name].Summed })
	return next
}

func parseChecksums(text string) (c checksums, err error) {
	if text == "" {
		return nil, nil
	}
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		return nil, fmt.Errorf("invalid member ottla_checksums: %w; remove it together with ottla_tables", err)
	}
	return c, nil
}

// hash hashes the names of the key columns, and the names and values of the row's sent columns. Offsets store sums
// of these hashes, so neither the input nor the function (XXH64) may change.
func (t *table) hash(row *tuple) uint64 {
	var h xxhash.Digest
	h.Reset()
	// Writing to a hash does not fail. A zero byte is a safe terminator, because no name contains it.
	writeName := func(column int) {
		_, _ = h.WriteString(t.relation.columns[column].name)
		_, _ = h.WriteString("\x00")
	}
	for _, i := range t.KeyColumns {
		writeName(i)
	}
	var length [8]byte
	for i := range t.columns {
		if value := row.values[i]; value != nil && t.columns[i].decode != nil && !t.relation.columns[i].computed {
			writeName(i)
			binary.BigEndian.PutUint64(length[:], uint64(len(value)))
			_, _ = h.Write(length[:])
			_, _ = h.Write(value)
		}
	}
	return h.Sum64()
}

// dropChecksum notes that a topic's checksum no longer describes it.
func (t *task) dropChecksum(name string) {
	if t.position.topicMap != nil && t.position.topicMap.Topics[name].Summed {
		t.position.topicMap = t.position.topicMap.withTopic(name, func(topic *topicState) { topic.Summed = false })
	}
}

// dropChecksumDurably drops a topic's checksum and commits the offset. It precedes the rows of an incremental snapshot:
// a restart does not replay such rows, so the stored checksum would not account for them.
func (s *stream) dropChecksumDurably(ctx context.Context, name string) error {
	if !s.position.topicMap.Topics[name].Summed {
		return nil
	}
	s.dropChecksum(name)
	s.advance(s.position)
	return s.worker.Commit(ctx)
}

// sumChange applies a change to its topic's checksum. before is the whole old row, or nil. The result
// enters the position only at the commit, because a restart gets the whole transaction again.
func (s *stream) sumChange(t *table, op cdc.Op, before, after *tuple) {
	topic := s.position.topicMap.Topics[t.qualified]
	if !topic.Summed {
		return
	}
	sum, exists := s.changedSums[t.qualified]
	if !exists {
		sum, exists = s.position.checksums[t.qualified]
	}
	removesRow := op == cdc.Update || op == cdc.Delete
	// If the topic may differ from the table, it may never have had the old row, so subtracting would be wrong.
	unknownRow := removesRow && (before == nil || topic.mayDiffer())
	noRoom := !exists && len(s.position.checksums)+len(s.changedSums) >= maxChecksums
	if unknownRow || noRoom || s.Skips(op) {
		s.dropChecksum(t.qualified)
		return
	}
	if op == cdc.Truncate {
		sum = 0
	}
	if before != nil {
		sum -= t.hash(before)
	}
	if after != nil {
		sum += t.hash(after)
	}
	s.changedSums[t.qualified] = sum
}

// keepsChecksum reports whether the snapshot should compute a checksum while it reads a table. The snapshot's rows must
// be the topic's whole content, and the stream must be able to maintain the sum afterwards.
func (s *snapshot) keepsChecksum(r reading) bool {
	return s.streams() && r.identity == "f" && r.part == 0 && s.SelectOverride(r.id) == "" &&
		s.position.topicMap.Topics[r.id.String()].Stale == "" && len(s.position.checksums) < maxLastingChecksums
}

func (s *snapshot) setChecksum(name string, sum uint64) {
	s.position.checksums = s.position.checksums.with(checksums{name: sum})
	s.position.topicMap = s.position.topicMap.withTopic(name, func(topic *topicState) { topic.Summed = true })
}

// skipEqualTables uses the checksums to save work. It leaves out the tables that already equal their topics, and
// cancels the truncate event of an empty topic. It returns the readings that remain.
func (s *snapshot) skipEqualTables(ctx context.Context, readings []reading) (needed []reading, err error) {
	equal := map[uint32]bool{}
	for _, r := range readings {
		name := r.id.String()
		summed := r.required && r.part == 0 && s.position.topicMap.Topics[name].Summed
		switch sum := s.position.checksums[name]; {
		case !summed:
		// The topic is empty, so the table must be read but there is nothing to truncate.
		case sum == 0:
			s.position.topicMap = s.position.topicMap.truncated(r)
			r.truncate = false
		case s.SelectOverride(r.id) == "":
			actual, err := s.sumTable(ctx, r)
			if err := s.suspendAt(r.id, err); err != nil {
				return nil, fmt.Errorf("cannot compare %s with its topic: %w", r.id, err)
			}
			if actual == sum {
				s.position.topicMap = s.position.topicMap.truncated(r).read(r)
				equal[r.oid] = true
			}
		}
		if equal[r.oid] {
			continue
		}
		// Drop the checksum before the snapshot's position is stored. After a crash, the topic can hold snapshot rows
		// that no stored offset accounts for.
		s.dropChecksum(name)
		if summed && s.isLeftToRepair(r) {
			equal[r.oid] = true // its partitions need no reading either
			continue
		}
		// isLeftToRepair may have replaced the truncate event with a warning.
		r.truncate = r.truncate && s.position.topicMap.Topics[name].Stale != ""
		needed = append(needed, r)
	}
	return needed, nil
}

// isLeftToRepair calls delegateToRepair for a topic whose checksum did not prove it equal to its table. It reports
// whether the snapshot no longer needs to read the table.
func (s *snapshot) isLeftToRepair(r reading) (left bool) {
	s.position.topicMap = s.position.topicMap.withTopic(r.id.String(), func(topic *topicState) {
		*topic = s.delegateToRepair(*topic, r.tableInfo, s.definitions[r.oid])
		left = topic.Stale == "" && topic.Unread == ""
	})
	return left
}

// sumTable returns the checksum of a table's rows.
func (s *snapshot) sumTable(ctx context.Context, r reading) (sum uint64, err error) {
	s.progress("comparing " + r.id.String() + " with its topic")
	t, _, err := s.open(ctx, r)
	if err != nil {
		return 0, err
	}
	query, _ := selectRows(t, nil, rowRange{})
	rows := s.conn.PgConn().ExecParams(ctx, query, nil, nil, nil, nil)
	for rows.NextRow() {
		sum += t.hash(&tuple{values: rows.Values()})
	}
	_, err = rows.Close()
	return sum, err
}
