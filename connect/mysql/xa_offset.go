package mysql

import (
	"encoding/json"
	"errors"
	"fmt"
)

// This file stores the prepared XA transactions in an offset.
//
// Debezium and earlier releases emit a transaction's rows where it is prepared, so they would lose those of one that
// the offset has passed. Its usual members therefore stay at the oldest prepared transaction, from where they repeat
// records instead, and the member ottla_xa has the actual position.

// maxStoredXABytes bounds the transactions in an offset. After a restart, the outcome of another causes a repair.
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

// movedTo returns the offset at another place, without prepared transactions.
func (o offset) movedTo(place offset) offset {
	place.snapshot = o.snapshot
	place.cursor = o.cursor
	place.requests = o.requests
	place.warnings = o.warnings
	place.repairs = o.repairs
	place.prepared = nil
	return place
}

// encodeXA returns the offset that the usual members have, and the member ottla_xa.
func (o offset) encodeXA() (_ offset, member string, _ error) {
	if len(o.prepared) == 0 {
		return o, "", nil
	}
	const otherBytes = 300 // of a transaction's entry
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

// decodeXA reverses encodeXA. It ignores the member if a user has changed the position in the others.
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
