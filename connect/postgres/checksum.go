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

// This file keeps checksums of the rows that topics have. A table that was replaced by an exact copy,
// or that got only inserts before it was published, then needs no truncate event and no snapshot.
//
// A checksum is the sum of the hashes of the rows, so a change can update it only if the stream has
// the whole old row. A topic without a checksum is read again, which is always right.

const (
	// maxChecksums bounds the checksums, which are copied for each transaction that changes one.
	maxChecksums = 64
	// maxLastingChecksums leaves room for those of new tables, which are needed only for a moment.
	maxLastingChecksums = maxChecksums / 2
)

// checksums has the sum of each topic whose state is Summed, by the table's name. A missing one is 0,
// as for an empty topic. A value is part of offsets, so it never changes once it is in use.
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

// hash returns the hash of a row's records: of its key's columns, and its names and values. Offsets
// store sums of these hashes, so the function, XXH64, cannot change.
func (t *table) hash(row *tuple) uint64 {
	var h xxhash.Digest
	h.Reset()
	// Writing to a hash does not fail. The zero byte is in no name.
	writeName := func(column int) {
		_, _ = h.WriteString(t.relation.columns[column].name)
		_, _ = h.WriteString("\x00")
	}
	for _, i := range t.KeyColumns {
		writeName(i)
	}
	var length [8]byte
	for i := range t.columns {
		if value := row.values[i]; value != nil && t.columns[i].decode != nil {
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

// dropChecksumDurably ends a topic's checksum before it gets rows that a restart would not repeat.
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
	// A topic that may differ from its table need not have the old row.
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

// keepsChecksum reports whether the topic of a reading gets a checksum if all its rows are read.
func (s *snapshot) keepsChecksum(r reading) bool {
	return s.streams() && r.identity == "f" && r.part == 0 && s.SelectOverride(r.id) == "" &&
		s.position.topicMap.Topics[r.id.String()].Stale == "" && len(s.position.checksums) < maxLastingChecksums
}

func (s *snapshot) setChecksum(name string, sum uint64) {
	s.position.checksums = s.position.checksums.with(checksums{name: sum})
	s.position.topicMap = s.position.topicMap.withTopic(name, func(topic *topicState) { topic.Summed = true })
}

// skipEqualTables removes the truncate events of empty topics, and the readings of tables that equal
// their topics. The other readings end their checksums now, before the position is stored: after a
// crash, a topic can have rows of a snapshot that no offset accounts for.
func (s *snapshot) skipEqualTables(ctx context.Context, readings []reading) (needed []reading, err error) {
	equal := map[uint32]bool{}
	for _, r := range readings {
		name := r.id.String()
		summed := r.required && r.part == 0 && s.position.topicMap.Topics[name].Summed
		switch sum := s.position.checksums[name]; {
		case !summed:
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
		s.dropChecksum(name)
		if summed && s.isLeftToRepair(r) {
			equal[r.oid] = true // its partitions need no reading either
			continue
		}
		r.truncate = r.truncate && s.position.topicMap.Topics[name].Stale != "" // unless a warning has replaced it
		needed = append(needed, r)
	}
	return needed, nil
}

// isLeftToRepair hands the flaw of a topic over, now that its checksum has not ruled it out. It reports whether that
// replaces the reading.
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
