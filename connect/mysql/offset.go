package mysql

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/incremental"
)

// offset is the source offset that goes with each record: a position in the binary log, and the state that the task
// needs to resume there. Its JSON form is Debezium's, so either connector can continue from the other's offset.
//
// Between transactions, pos is the start of the next event, and gtids has all earlier transactions. The stream cannot
// start in the middle of a transaction, because row events depend on the events before them. So within a transaction,
// pos stays at its BEGIN event, gtids does not include it yet, and progress counts the part that has been emitted. With
// event=2 and row=40, a restarted task reads the transaction again, but emits nothing for its first two events and the
// first 40 rows of the third.
type offset struct {
	file  string
	pos   int64
	gtids string
	// earlierGTIDs is the part of a MariaDB GTID set that does not fit in gtids; see gtidSet.earlier.
	earlierGTIDs string
	// stale is set if gtids dates from before gtid_mode was turned off, and so does not describe this position. The set
	// is kept anyway, because Debezium ignores a history that has GTID sets if its offset has none.
	stale bool
	progress
	open              string // the GTID of the transaction that progress counts, if it is known
	serverID, seconds int64
	serverUUID        string // the server that wrote the file; in MariaDB, its server_id

	snapshot bool    // a snapshot is incomplete
	cursor   *cursor // where the snapshot continues; nil if it must start again

	// The remaining fields are set only in an offset that was read from the worker or is handed to it. The task keeps
	// them out of its own position, because that position is also written to the schema history.
	requests *incremental.Requests // the unfinished incremental snapshots
	warnings string                // see cdc.Warnings
	repairs  string                // see cdc.Repairs
	prepared []*xaTransaction      // see xa_offset.go
}

// progress counts what has been emitted of a transaction or statement.
type progress struct {
	event int64 // complete events, from BEGIN on
	row   int64 // complete rows of the next event
	step  int64 // the cdc.Step of the next row, or the records of a DDL statement
}

// storedOffset is the JSON form. Debezium ignores the members that start with "ottla_".
type storedOffset struct {
	Seconds    int64  `json:"ts_sec,omitempty"`
	File       string `json:"file"`
	Pos        int64  `json:"pos"`
	GTIDs      string `json:"gtids,omitempty"`
	Row        int64  `json:"row,omitempty"`
	ServerID   int64  `json:"server_id,omitempty"`
	Event      int64  `json:"event,omitempty"`
	Snapshot   any    `json:"snapshot,omitempty"`
	Completed  any    `json:"snapshot_completed,omitempty"`
	Collection string `json:"incremental_snapshot_collections,omitempty"`

	Step       int64  `json:"ottla_step,omitempty"`
	Stale      bool   `json:"ottla_stale_gtids,omitempty"`
	Earlier    string `json:"ottla_earlier_gtids,omitempty"`
	Open       string `json:"ottla_open_gtid,omitempty"`
	ServerUUID string `json:"ottla_server_uuid,omitempty"`
	Requests   string `json:"ottla_incremental,omitempty"`
	Warnings   string `json:"ottla_warnings,omitempty"`
	Repairs    string `json:"ottla_repairs,omitempty"`
	XA         string `json:"ottla_xa,omitempty"`       // a storedXA
	Cursor     string `json:"ottla_snapshot,omitempty"` // a storedCursor as a string, because offsets cannot nest
}

func (o offset) MarshalJSON() ([]byte, error) {
	o, xa, err := o.encodeXA()
	if err != nil {
		return nil, err
	}
	s := storedOffset{
		Seconds:    o.seconds,
		File:       o.file,
		Pos:        o.pos,
		GTIDs:      o.gtids,
		Row:        o.row,
		ServerID:   o.serverID,
		Event:      o.event,
		Step:       o.step,
		Stale:      o.stale,
		Earlier:    o.earlierGTIDs,
		Open:       o.open,
		ServerUUID: o.serverUUID,
		Warnings:   o.warnings,
		Repairs:    o.repairs,
		XA:         xa,
	}
	s.Requests, s.Collection = o.requests.Encode()
	if o.snapshot {
		s.Snapshot = "INITIAL"
	}
	if c := o.cursor; c != nil {
		text, err := json.Marshal(c.stored())
		if err != nil {
			return nil, err
		}
		s.Cursor = string(text)
	}
	return json.Marshal(s)
}

func (o *offset) UnmarshalJSON(text []byte) error {
	var s storedOffset
	if err := json.Unmarshal(text, &s); err != nil {
		return err
	}
	if s.File == "" || min(s.Pos, s.Event, s.Row, s.Step) < 0 {
		return errors.New(`invalid offset: it needs a "file", and "pos", "event" and "row" must not be negative`)
	}
	// Debezium's offsets have a boolean or the kind of the snapshot in this member.
	kind := strings.ToLower(fmt.Sprint(s.Snapshot))
	*o = offset{
		file:         s.File,
		pos:          s.Pos,
		gtids:        s.GTIDs,
		earlierGTIDs: s.Earlier,
		stale:        s.Stale,
		progress:     progress{s.Event, s.Row, s.Step},
		open:         s.Open,
		serverID:     s.ServerID,
		seconds:      s.Seconds,
		serverUUID:   s.ServerUUID,
		warnings:     s.Warnings,
		repairs:      s.Repairs,
		snapshot:     (kind == "initial" || kind == "true") && fmt.Sprint(s.Completed) != "true",
	}
	// Validate the GTIDs once here, so that later callers can ignore the error.
	_, err := o.gtidSet()
	if err != nil {
		return err
	}
	// An offset from Debezium only names the tables of its incremental snapshots, which then start from their first
	// rows.
	if s.Requests != "" {
		o.requests, err = incremental.ParseRequests(s.Requests)
	} else {
		o.requests, err = incremental.ParseCollections(s.Collection)
	}
	if err != nil {
		return err
	}
	if err := o.decodeXA(s.XA); err != nil {
		return err
	}
	if s.Cursor == "" || !o.snapshot {
		return nil
	}
	var c storedCursor
	if err := json.Unmarshal([]byte(s.Cursor), &c); err != nil {
		return fmt.Errorf("invalid ottla_snapshot in the offset: %w", err)
	}
	o.cursor = c.cursor()
	return nil
}

func (o offset) String() string { return o.file + ":" + strconv.FormatInt(o.pos, 10) }

// compare orders two positions by the number of the file, as in binlog.000042, and then by the position in it. ok is
// false if the files have different base names, in which case the order is meaningless.
func (o offset) compare(other offset) (order int, ok bool) {
	split := func(file string) (string, int64) {
		i := strings.LastIndexByte(file, '.')
		n, _ := strconv.ParseInt(file[i+1:], 10, 64) // 0 if it is no number
		return file[:i+1], n
	}
	base, n := split(o.file)
	otherBase, otherN := split(other.file)
	return cmp.Or(cmp.Compare(n, otherN), cmp.Compare(o.pos, other.pos)), base == otherBase
}

// includes reports whether a history record with the position record precedes the stream that resumes at o. byGTID is
// set if that stream resumes by GTIDs and not by file position. The record of a statement has the file position after
// the statement, but the GTID set before it.
func (o offset) includes(record offset, byGTID bool) bool {
	if o.gtids != "" && record.gtids != "" && !o.stale && !record.stale {
		done, _ := o.gtidSet() // UnmarshalJSON has checked both
		before, _ := record.gtidSet()
		if !done.Contain(before) {
			return false
		}
		// If the sets are equal, the recorded statement is still to come, but a snapshot's definitions already apply.
		if later := before.String() != done.String(); later || byGTID {
			return later || record.snapshot
		}
	} else if byGTID {
		// The offset has GTIDs and the record has none, so the record dates from before they were enabled.
		return true
	}
	order, ok := record.compare(o)
	// A statement inside a transaction is recorded at the transaction's start, with an event count. A stream that
	// resumes at that position reads the statement again.
	return !ok || order < 0 || order == 0 && record.event == 0
}

func partitionOf(cfg connect.Config) connect.SourcePartition {
	return connect.NewSourcePartition(map[string]any{"server": cfg.String("topic.prefix")})
}

// checkOffset validates an offset that a user sets. A null offset, which resets the connector, is valid.
func checkOffset(cfg connect.Config, partition, text []byte) error {
	var members map[string]any
	err := json.Unmarshal(partition, &members)
	if err != nil || connect.NewSourcePartition(members) != partitionOf(cfg) {
		return fmt.Errorf("invalid partition %s: it must be %s", partition, partitionOf(cfg))
	}
	if len(text) == 0 || string(text) == "null" {
		return nil
	}
	return json.Unmarshal(text, new(offset))
}
