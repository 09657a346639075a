package mysql

import (
	"encoding/json"
	"errors"
	"fmt"
)

// This file stores the prepared XA transactions, whose rows xa.go holds back until they commit, in an offset.
//
// Say a transaction was prepared at position 100, and the stream is now at 900. Debezium emits the rows where the
// transaction is prepared, so if it took over at 900, the rows would be lost. The offset's standard members therefore
// stay at 100, from where such a reader only repeats records. The member ottla_xa has the actual position, 900, and the
// list of prepared transactions.

// maxStoredXABytes bounds the list of transactions in an offset. A restarted task does not know the transactions that
// did not fit, and marks all tables as stale when such a transaction ends.
const maxStoredXABytes = 64 << 10

// storedXA is the member ottla_xa.
type storedXA struct {
	Position offset           `json:"position"`
	Prepared []storedPrepared `json:"prepared"` // oldest first
}

type storedPrepared struct {
	XID   string `json:"xid"`
	Start offset `json:"start"`
}

// place returns the part of an offset that locates it in the binary log.
func (o offset) place() offset { return offset{}.movedTo(o) }

// movedTo returns an offset with the log position of place and the remaining state of o, but no prepared transactions.
func (o offset) movedTo(place offset) offset {
	place.snapshot = o.snapshot
	place.cursor = o.cursor
	place.requests = o.requests
	place.warnings = o.warnings
	place.repairs = o.repairs
	place.prepared = nil
	return place
}

// encodeXA returns the offset to write to the standard members, and the value of the member ottla_xa.
func (o offset) encodeXA() (_ offset, member string, _ error) {
	if len(o.prepared) == 0 {
		return o, "", nil
	}
	const otherBytes = 300 // an estimate for the rest of a transaction's entry
	stored := storedXA{Position: o.place()}
	size := 0
	for _, x := range o.prepared {
		stored.Prepared = append(stored.Prepared, storedPrepared{XID: x.xid, Start: x.start})
		size += otherBytes + len(x.xid) + len(x.start.gtids) + len(x.start.earlierGTIDs)
		if size >= maxStoredXABytes {
			break
		}
	}
	text, err := json.Marshal(stored)
	return o.movedTo(o.prepared[0].start), string(text), err
}

// decodeXA reverses encodeXA.
func (o *offset) decodeXA(member string) error {
	if member == "" {
		return nil
	}
	var stored storedXA
	if err := json.Unmarshal([]byte(member), &stored); err != nil {
		return fmt.Errorf("invalid ottla_xa in the offset: %w", err)
	}
	if len(stored.Prepared) == 0 || stored.Position.file == "" {
		return errors.New(`invalid ottla_xa in the offset: it needs "position" and "prepared"`)
	}
	// If the standard members do not point to the oldest transaction, a user has edited them, and that position wins.
	oldest := stored.Prepared[0].Start
	if oldest.String() != o.String() || oldest.gtids != o.gtids || oldest.serverUUID != o.serverUUID {
		return nil
	}
	*o = o.movedTo(stored.Position)
	for _, x := range stored.Prepared {
		o.prepared = append(o.prepared, &xaTransaction{xid: x.XID, start: x.Start})
	}
	return nil
}
