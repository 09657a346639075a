package iceberg

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"slices"
	"strings"
)

// The offsets that the sink stores in a table disappear with the table. If a user drops it while the consumer group is
// at offset 100, the next task could not tell that from a table that never had records, and would recreate it without
// the first 100. So the sink also keeps evidence outside the tables, in the metadata string of each group offset. This
// file encodes that string, and audit.go checks it.

const (
	receiptsPrefix = "iceberg1:"
	overflowPrefix = "iceberg2:"
	receiptBytes   = 12
	// maxReceipts fit into the default of the brokers' offset.metadata.max.bytes.
	maxReceipts = 250
)

// A receipt records that a table had records of a partition. It outlasts a dropped table, and a reset of the group's
// offsets removes it, so the user can then load the table again.
type receipt struct {
	Name, UUID uint32 // hashes
	Sequence   uint32 // the table's last sequence number; it wraps around
}

func shortHash(text string) uint32 {
	sum := sha256.Sum256([]byte(text))
	return binary.BigEndian.Uint32(sum[:])
}

// receipt describes the table as it was last loaded. It has only the name if the table does not exist.
func (t *table) receipt() receipt {
	r := receipt{Name: t.nameHash}
	if t.meta != nil {
		r.UUID = shortHash(t.meta.Metadata.UUID)
		r.Sequence = uint32(t.meta.Metadata.LastSequenceNumber)
	}
	return r
}

func (r receipt) hasSameName(other receipt) bool { return r.Name == other.Name }

// isNameOnly reports whether the receipt is for a table that had not been created yet. The sink commits such a receipt
// if a record for that table was skipped or deleted, so that a later task marks the table as incomplete once it exists.
func (r receipt) isNameOnly() bool { return r == receipt{Name: r.Name} }

// continues reports whether r describes the same table as earlier, in the same or a later state.
func (r receipt) continues(earlier receipt) bool {
	// The signed difference stays right when the 32-bit sequence number wraps around.
	return r.UUID == earlier.UUID && int32(r.Sequence-earlier.Sequence) >= 0
}

// offsetMetadata is the parsed metadata of a group's offset.
//
// Beyond maxReceipts tables, overflow summarizes the receipts that do not fit. It has a Bloom filter of their names,
// and a tally: an offset, and the sum of the name hashes of all tables whose first record precedes that offset. If a
// table without records matches the filter, the sink computes the same sum from the catalog. A difference shows that a
// table was dropped, and an equal sum that the match was a false positive.
type offsetMetadata struct {
	receipts []receipt
	overflow overflow
}

// format encodes the metadata. It uses receiptsPrefix as long as all receipts fit, because that form is shorter.
func (l *offsetMetadata) format() string {
	prefix := receiptsPrefix
	var data []byte
	if l.overflow.isUsed() {
		prefix = overflowPrefix
		data, _ = binary.Append(data, binary.BigEndian, &l.overflow) // cannot fail for a type of fixed size
	}
	data, _ = binary.Append(data, binary.BigEndian, l.receipts) // cannot fail for a type of fixed size
	return prefix + base64.RawURLEncoding.EncodeToString(data)
}

// parseOffsetMetadata decodes the result of format. It returns false for the metadata of any other program.
// offset is the group's offset with which the metadata was committed, and up to which a computed tally counts.
func parseOffsetMetadata(metadata string, offset int64) (l offsetMetadata, ok bool) {
	none := offsetMetadata{overflow: overflow{Tally: tallyOf(nil, offset)}}
	text, found := strings.CutPrefix(metadata, overflowPrefix)
	hasOverflow := found
	if !found {
		text, found = strings.CutPrefix(metadata, receiptsPrefix)
	}
	data, err := base64.RawURLEncoding.DecodeString(text)
	if !found || err != nil {
		return none, false
	}
	if hasOverflow {
		size, err := binary.Decode(data, binary.BigEndian, &l.overflow)
		if err != nil {
			return none, false
		}
		data = data[size:]
	}
	l.receipts = make([]receipt, len(data)/receiptBytes)
	_, _ = binary.Decode(data, binary.BigEndian, l.receipts) // data is long enough
	// This version stores no tally, but lists every table, so the sum can be computed. The task keeps it up to date in
	// case the receipts overflow later.
	if !hasOverflow {
		l.overflow.Tally = tallyOf(l.receipts, offset)
	}
	return l, true
}

// put replaces or adds the receipt of a table. At the limit, the oldest receipts move into the overflow.
func (l *offsetMetadata) put(r receipt) {
	if i := slices.IndexFunc(l.receipts, r.hasSameName); i >= 0 {
		l.receipts[i] = r
		return
	}
	l.receipts = append(l.receipts, r)
	if len(l.receipts) <= maxReceipts && !l.overflow.isUsed() {
		return
	}
	// The Bloom filter takes more than half of the metadata, so only maxRecentReceipts fit beside it.
	for len(l.receipts) > maxRecentReceipts {
		l.overflow.add(l.receipts[0])
		l.receipts = l.receipts[1:]
	}
}
