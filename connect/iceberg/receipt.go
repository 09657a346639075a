package iceberg

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"slices"
	"strings"
)

const (
	receiptsPrefix = "iceberg1:"
	receiptBytes   = 12
	// maxReceipts fit into the default of the brokers' offset.metadata.max.bytes.
	maxReceipts = 250
)

// A receipt says that a table had records of a partition. The receipts are the metadata of the group's offset,
// so they outlast a dropped table, and a reset of the offsets removes them.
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
	r := receipt{Name: shortHash(t.settings.name.String())}
	if t.meta != nil {
		r.UUID = shortHash(t.meta.Metadata.UUID)
		r.Sequence = uint32(t.meta.Metadata.LastSequenceNumber)
	}
	return r
}

func (r receipt) hasSameName(other receipt) bool { return r.Name == other.Name }

// precedesTable reports whether the receipt records a loss of a table that did not exist yet.
func (r receipt) precedesTable() bool { return r == receipt{Name: r.Name} }

// continues reports whether r is the same table as earlier, in the same state or a later one.
func (r receipt) continues(earlier receipt) bool {
	return r.UUID == earlier.UUID && int32(r.Sequence-earlier.Sequence) >= 0
}

func formatReceipts(receipts []receipt) string {
	data, _ := binary.Append(nil, binary.BigEndian, receipts) // they have a fixed size
	return receiptsPrefix + base64.RawURLEncoding.EncodeToString(data)
}

// parseReceipts returns false for the metadata of any other program.
func parseReceipts(metadata string) (_ []receipt, ok bool) {
	text, found := strings.CutPrefix(metadata, receiptsPrefix)
	data, err := base64.RawURLEncoding.DecodeString(text)
	if !found || err != nil {
		return nil, false
	}
	receipts := make([]receipt, len(data)/receiptBytes)
	_, err = binary.Decode(data, binary.BigEndian, receipts)
	return receipts, err == nil
}

// withReceipt replaces or adds the receipt of a table. At the limit, the oldest is removed.
func withReceipt(receipts []receipt, r receipt) []receipt {
	if i := slices.IndexFunc(receipts, r.hasSameName); i >= 0 {
		receipts[i] = r
		return receipts
	}
	receipts = append(receipts, r)
	return receipts[max(0, len(receipts)-maxReceipts):]
}
