package iceberg

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
)

// To detect a dropped table, the sink commits a receipt for each table in the metadata of the group's offset: hashes of
// the table's name and UUID, and its sequence number. That metadata has space for 250 receipts, but dynamic routing can
// spread a partition over thousands of tables. The names of the tables that do not fit go into a Bloom filter.
//
// If a table matches the filter but has no offsets of the partition, it was either dropped, or it is new and a false
// positive. A checksum, the tally, decides: it is the sum of the name hashes of all tables with records. If the tables
// in the catalog still add up to the tally, no table was dropped. If exactly this table's hash is missing, it was
// dropped.

const (
	// This many receipts and the filter together fit into the default of the brokers' offset.metadata.max.bytes.
	maxRecentReceipts = 100
	filterBytes       = 1792

	filterHashes = 7
)

// A tally is the checksum of the tables whose first record of a partition precedes the offset Before. The bound keeps
// the sum comparable if a task creates another table and crashes before it commits the group's offset.
type tally struct {
	Before int64
	Sum    uint32 // of the hashes of their names; it wraps around
}

// An overflow summarizes the tables whose receipts no longer fit into the metadata.
//
// Such tables are known only by name, so the sink does not notice if one is registered again with older metadata. After
// one of them has been dropped, a new table that matches the filter can be marked as its possible replacement. That
// affects about 1 in 1,000 new tables if the partition has 1,000 tables, and half of them if it has 5,000.
type overflow struct {
	Tally tally // of all tables, with or without a receipt
	// Untallied means that the filter also has a table that had not been created when a record for it was skipped or
	// deleted. The tally does not include such a table, so an equal sum does not prove a false positive.
	Untallied bool
	Filter    [filterBytes]byte
}

func (o *overflow) isUsed() bool { return o.Filter != [filterBytes]byte{} }

// filterBits returns the positions of a name's bits in the filter.
func filterBits(name uint32) (bits [filterHashes]uint32) {
	sum := sha256.Sum256(binary.BigEndian.AppendUint32(nil, name))
	for i := range bits {
		bits[i] = binary.BigEndian.Uint32(sum[4*i:]) % (8 * filterBytes)
	}
	return bits
}

func (o *overflow) add(r receipt) {
	o.Untallied = o.Untallied || r.isNameOnly()
	for _, bit := range filterBits(r.Name) {
		o.Filter[bit/8] |= 1 << (bit % 8)
	}
}

func (o *overflow) mayHave(name uint32) bool {
	for _, bit := range filterBits(name) {
		if o.Filter[bit/8]&(1<<(bit%8)) == 0 {
			return false
		}
	}
	return true
}

// tallyOf returns the tally at an offset whose metadata has a receipt for every table.
func tallyOf(receipts []receipt, offset int64) tally {
	all := tally{Before: max(offset, 0)}
	for _, r := range receipts {
		// A receipt with only a name is for a table that does not exist yet, and so has no records.
		if !r.isNameOnly() {
			all.Sum += r.Name
		}
	}
	return all
}

// noteRead records how far the partitions have been read.
func (s *sink) noteRead(records []*connect.SinkRecord) {
	for i, r := range records {
		// Only the last of several consecutive records of a partition matters.
		if i+1 < len(records) && records[i+1].Origin.TopicPartition == r.Origin.TopicPartition {
			continue
		}
		if p := s.resumed[r.Origin.TopicPartition]; p != nil {
			p.read = r.Origin.Offset + 1
		}
	}
}

// advanceTally extends a partition's tally to the records that have been committed to tables since the last call.
func (s *sink) advanceTally(p *resumption) {
	// The tally may extend only to the first record that any table still has in its buffer.
	committed := p.read
	for _, t := range s.tables {
		if src := t.assigned[p.TopicPartition]; src != nil && src.buffered > 0 {
			committed = min(committed, src.first)
		}
	}
	all := &p.overflow.Tally
	end := max(all.Before, committed)
	for _, t := range s.tables {
		m, written := t.offsets.Partitions[p.key]
		if !written || m.From >= end {
			continue
		}
		r := t.receipt()
		// A table whose first record precedes all.Before is normally in the sum already. But a tool that sets the
		// group's offset erases the metadata, and the table must then be added again, once, when it gets its receipt.
		known := p.overflow.mayHave(r.Name) || slices.ContainsFunc(p.receipts, r.hasSameName)
		if m.From >= all.Before || !known && len(t.losses) == 0 {
			all.Sum += r.Name
		}
	}
	all.Before = end
}

// checkOverflow checks whether a table without a receipt replaces a dropped table.
func (s *sink) checkOverflow(ctx context.Context, t *table, p *resumption) error {
	name := t.receipt().Name
	// A table with offsets of the partition still has its records. A name that the filter lacks has never had any.
	if _, written := t.offsets.Partitions[p.key]; written || !p.overflow.mayHave(name) {
		return nil
	}
	err := s.loadAllOffsets(ctx)
	if errors.Is(err, iceberg.ErrUnavailable) || ctx.Err() != nil {
		return errors.Join(err, ctx.Err())
	}
	// Any other error, such as a denied listing, leaves the question open, and ends in a mark on the table.
	reason := "at least one of those is no longer in the catalog"
	if err != nil {
		reason = "the catalog cannot be searched for those: " + err.Error()
	}

	// Subtract the tables that still exist. The remainder is the sum of the dropped tables.
	missing := p.resumedTally.Sum
	for other, marks := range s.allOffsets {
		if m, written := marks[p.key]; written && m.From < p.resumedTally.Before {
			missing -= shortHash(other)
		}
	}
	// wasWritten also catches a table that was dropped after allOffsets was cached.
	_, wasWritten := s.allOffsets[t.settings.name.String()][p.key]
	if err == nil && missing == 0 && !wasWritten && !p.overflow.Untallied {
		return nil
	}

	// The partition's last owner may have committed since the table was loaded.
	if err := t.load(ctx); err != nil {
		return err
	}
	if _, written := t.offsets.Partitions[p.key]; written {
		return nil
	}
	if wasWritten || err == nil && missing == name {
		return t.failOrMarkDropped(p)
	}
	// This does not fail the task, because the table may be new.
	t.markIncomplete(lossDropped, fmt.Sprintf("it may replace one of the many tables that had the records of %s "+
		"before offset %d, and %s", p.TopicPartition, p.Offset, reason))
	return nil
}

// loadAllOffsets fills s.allOffsets with the stored offsets of all tables of the connector. The result is cached until
// the next partition is assigned.
func (s *sink) loadAllOffsets(ctx context.Context) error {
	if s.allOffsets != nil {
		return nil
	}
	allOffsets := map[string]map[string]partitionOffset{}
	count := func(name, stored string) error {
		if stored == "" { // the table was created before its first row
			return nil
		}
		o, err := parseOffsets(offsetsPrefix+s.env.Connector, stored)
		allOffsets[name] = o.Partitions
		return err
	}
	if s.router.dynamic {
		if err := s.eachTable(ctx, count); err != nil {
			return err
		}
	}
	for _, t := range s.router.static {
		if err := t.load(ctx); err != nil {
			return err
		}
		allOffsets[t.settings.name.String()] = t.offsets.Partitions
	}
	s.allOffsets = allOffsets
	return nil
}
