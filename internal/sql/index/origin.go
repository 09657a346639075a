package index

import (
	"bytes"
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The origin of a record is its key and its partition, within which compaction works. The records of a table's row can
// have several origins, as after partitions were added. Compaction can then change which of them decides the row.

// A label precedes each stored record.
type label struct {
	row uint64 // a hash of the primary key; 0 for a record of a view, or of no row
	// transient means that compaction may remove the record, although it can decide between origins: it is a
	// tombstone, or has a higher timestamp than the record that replaced it.
	transient bool
}

const labelBytes = 9

func (l label) appendTo(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, l.row)
	if l.transient {
		return append(dst, 1)
	}
	return append(dst, 0)
}

func decodeLabeled(data []byte) (label, *kgo.Record, error) {
	if len(data) < labelBytes {
		return label{}, nil, errCorrupt
	}
	l := label{row: binary.BigEndian.Uint64(data), transient: data[labelBytes-1] != 0}
	r, err := decodeRecord(string(data[labelBytes:]))
	return l, r, err
}

// originCheck takes records in the order of the index, in which those of a row are adjacent.
type originCheck struct {
	row              uint64
	first            *kgo.Record // of the row
	mixed, transient bool
}

// dependsOnCompaction adds a record, and reports whether a scan may find another version of its row than the index.
func (c *originCheck) dependsOnCompaction(l label, r *kgo.Record) bool {
	if l.row == 0 {
		return false
	}
	if l.row != c.row {
		*c = originCheck{row: l.row, first: r}
	}
	c.mixed = c.mixed || r.Partition != c.first.Partition || !bytes.Equal(r.Key, c.first.Key)
	c.transient = c.transient || l.transient
	return c.mixed && c.transient
}
