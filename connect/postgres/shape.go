package postgres

import (
	"fmt"
	"hash/crc32"
	"slices"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/text/human"
)

// ALTER COLUMN ... TYPE, ADD COLUMN ... DEFAULT and renaming an enum label all change a table's values without change
// events, and the stream carries no DDL. This file detects such statements by their traces in the catalog, so it needs
// no list of them. The offset stores a "shape" for each table, a summary of its columns and its storage file. reshape
// compares the shape with the catalog and returns the columns whose values may have changed. The file does no I/O.
//
// A "horizon" is a transaction ID: the stored shapes reflect all transactions before it.

// The OIDs of the types whose modifiers do not all affect the records.
const (
	textOID    = 25
	varcharOID = 1043
	numericOID = 1700
)

const (
	// horizonWindow is how many transaction IDs after a horizon count as later. IDs wrap around, so a very old ID can
	// look like a future ID. A narrow window makes that mistake rare.
	horizonWindow = 1 << 28
	// maxHorizonLag is how far a topic map's horizon may fall behind the server's.
	maxHorizonLag = 1 << 24
)

// tableShape summarizes a table's columns and storage. It is part of each offset, so it holds a hash instead of the
// list of columns. The zero value means that the shape is unknown.
type tableShape struct {
	Sum   uint32 `json:"sum"`             // of the columns' names, types and labels
	Count int    `json:"count"`           // of the columns
	Last  int    `json:"last"`            // the highest attnum
	Label uint32 `json:"label,omitempty"` // the highest OID of an enum's label
	File  uint32 `json:"file,omitempty"`  // relfilenode, unless it is the table's OID
	// Dropped is set if old records may have a column that has been dropped. If a column with the same name is added,
	// consumers would mistake the old values for values of the new column.
	Dropped bool `json:"dropped,omitempty"`
}

// recordColumns returns the columns of a table that its records have.
func (s *settings) recordColumns(r relation) []attribute {
	key := s.recordKey(r.id, r).Names
	return slices.DeleteFunc(slices.Clone(r.columns), func(a attribute) bool {
		return a.generated == generatedVirtual || !s.IncludesColumn(r.id, a.name) && !slices.Contains(key, a.name)
	})
}

// recordType identifies how a column's values appear in records. Widening a varchar or raising a numeric's precision
// changes no value, and so does not change the result.
func (a attribute) recordType() [2]int {
	const scaleBits = 0xffff
	switch {
	case a.typ == textOID, a.typ == varcharOID:
		return [2]int{textOID}
	case a.typ == numericOID && a.typmod >= 0:
		return [2]int{numericOID, a.typmod & scaleBits}
	}
	return [2]int{int(a.typ), a.typmod}
}

// sumOf hashes columns. It ignores enum labels with OIDs above lastLabel, so that adding a label does not count as a
// change. Offsets store the result, so the hash must stay the same across releases.
func sumOf(columns []attribute, lastLabel uint32) uint32 {
	var text []byte
	for _, a := range columns {
		text = fmt.Appendf(text, "%d %q %d", a.number, a.name, a.recordType())
		for i, oid := range a.labelOIDs {
			if oid <= lastLabel {
				text = fmt.Appendf(text, "%q", a.labelNames[i])
			}
		}
	}
	return crc32.ChecksumIEEE(text)
}

func (s *settings) shapeOf(r relation) tableShape {
	columns := s.recordColumns(r)
	next := tableShape{Count: len(columns)}
	for _, a := range r.columns {
		next.Last = max(next.Last, a.number)
	}
	for _, a := range columns {
		next.Label = max(next.Label, slices.Max(append([]uint32{0}, a.labelOIDs...)))
	}
	next.Sum = sumOf(columns, next.Label)
	if r.file != r.oid {
		next.File = r.file
	}
	return next
}

// changedSince reports whether a transaction from the horizon on has added or altered the column.
func (a attribute) changedSince(horizon uint32) bool { return a.xid-horizon < horizonWindow }

// alteredColumns returns the columns of the records that were added or altered from a horizon on.
func (s *settings) alteredColumns(r relation, horizon uint32) []attribute {
	return slices.DeleteFunc(s.recordColumns(r), func(a attribute) bool { return !a.changedSince(horizon) })
}

// filled reports whether ADD COLUMN may have given existing rows a value without rewriting the table. A partitioned
// table (file 0) records that only in its partitions, so any default or NOT NULL counts.
func (r relation) filled(a attribute) bool {
	return a.hasMissing || r.file == 0 && (a.hasDefault || a.notNull)
}

// reshape compares a table with its earlier shape. It returns the new shape, and the columns whose values may have
// changed without events.
func (s *settings) reshape(
	earlier tableShape, r relation, horizon uint32,
) (next tableShape, changed []attribute) {
	next = s.shapeOf(r)
	if earlier.Last == 0 {
		return next, nil
	}
	rewritten := next.File != earlier.File
	var kept, altered, added []attribute
	for _, a := range s.recordColumns(r) {
		switch {
		case a.number > earlier.Last:
			added = append(added, a)
			continue
		case a.changedSince(horizon):
			altered = append(altered, a)
		}
		kept = append(kept, a)
	}
	sameColumns := sumOf(kept, earlier.Label) == earlier.Sum
	next.Dropped = earlier.Dropped || len(kept) < earlier.Count
	switch {
	// A new file alone may come from VACUUM FULL, CLUSTER or TRUNCATE, and an altered column alone from SET NOT NULL. A
	// conversion or a rename alters the column and also changes the file or the hash.
	case len(altered) > 0 && (rewritten || !sameColumns):
		changed = altered
	case sameColumns, len(kept) < earlier.Count: // no change, or columns were dropped
	default: // a label was renamed, or the column filters have changed
		changed = slices.DeleteFunc(slices.Clone(kept), func(a attribute) bool { return len(a.labelOIDs) == 0 })
		if len(changed) == 0 || len(kept) > earlier.Count {
			changed = kept
		}
	}
	// A column that was added and dropped since the earlier shape leaves only a gap in the column numbers, but its
	// values may be in the topic.
	newColumns := slices.DeleteFunc(slices.Clone(r.columns), func(a attribute) bool { return a.number <= earlier.Last })
	hasGap := next.Last-earlier.Last > len(newColumns)
	for _, a := range added {
		if rewritten || next.Dropped || hasGap || r.filled(a) {
			changed = append(changed, a)
		}
	}
	// Changed columns lead to a repair, which also replaces the records that have the dropped column.
	next.Dropped = next.Dropped && len(changed) == 0
	return next, changed
}

// outdatedColumns compares the stream's description of a table in transaction xid with the current catalog, and returns
// the columns that differ. Unlike reshape, it detects a change that has since been undone, and works for a table that
// has no stored shape yet.
func (s *settings) outdatedColumns(sent, current relation, xid uint32, hasShape bool) (changed []attribute) {
	lostName := slices.ContainsFunc(sent.columns, func(a attribute) bool {
		return current.column(a.name) < 0 && s.IncludesColumn(sent.id, a.name)
	})
	for _, a := range s.recordColumns(current) {
		i := sent.column(a.name)
		// The same transaction is left out, because it usually alters the table before it writes rows.
		converted := current.file != current.oid && current.file != 0 && a.changedSince(xid+1)
		switch {
		case a.unsent:
		case i < 0 && (lostName || current.filled(a)),
			i >= 0 && sent.columns[i].recordType() != a.recordType(),
			converted && !hasShape:
			changed = append(changed, a)
		}
	}
	return changed
}

// alteration returns the warning about the changed columns of a table.
func (s *settings) alteration(r relation, changed []attribute) cdc.Warning {
	key := s.recordKey(r.id, r).Names
	warning := cdc.Warning{Fault: cdc.OutdatedRows, Table: r.id, HasAllInserts: true}
	var names []string
	for _, a := range changed {
		names = append(names, a.name)
		// If key values have changed, new records do not replace the old records, which must be deleted.
		if slices.Contains(key, a.name) {
			warning.Fault = cdc.StaleRows
		}
	}
	warning.Message = fmt.Sprintf("the topic of %s may have other values than the table in (%s), because adding, "+
		"converting or renaming a column gives no events", r.id, human.List(names, maxListed))
	return warning
}
