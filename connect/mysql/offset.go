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

// offset is a position in the binary log, in Debezium's terms.
//
// Between transactions, pos is the start of the next event and gtids has all earlier transactions.
// Within one, pos is its BEGIN event and gtids does not have it yet; the task reads it again, and
// emits nothing for the first events, rows and steps.
type offset struct {
	file  string
	pos   int64
	gtids string
	// earlierGTIDs has what a gtidSet of MariaDB knows beyond the position in gtids.
	earlierGTIDs string
	// stale is set if gtids is from before gtid_mode was turned off. It does not locate the position,
	// but Debezium ignores a history that has GTID sets if its offset has none.
	stale bool
	progress
	open              string // the GTID of the transaction that progress counts, if it is known
	serverID, seconds int64
	serverUUID        string // of the server whose file it is; in MariaDB, its server_id

	snapshot bool    // a snapshot is incomplete
	cursor   *cursor // where it continues; nil if it starts again

	// requests are set only in an offset that is read or handed to the worker. A task keeps them apart from
	// its position, which the history stores too.
	requests *incremental.Requests
	warnings string           // likewise; see cdc.Warnings
	repairs  string           // likewise; see cdc.Repairs
	prepared []*xaTransaction // likewise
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
	Cursor     string `json:"ottla_snapshot,omitempty"` // a storedCursor, because an offset is flat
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
	_, err := o.gtidSet()
	if err != nil {
		return err
	}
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

// compare orders two positions by file and position. It reports false if the files are not of one series.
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

// includes reports whether a history record at this position precedes the stream that resumes at o.
// The record of a statement has the position after it, but a GTID set without it.
func (o offset) includes(record offset, byGTID bool) bool {
	if o.gtids != "" && record.gtids != "" && !o.stale && !record.stale {
		done, _ := o.gtidSet() // UnmarshalJSON has checked both
		before, _ := record.gtidSet()
		if !done.Contain(before) {
			return false
		}
		if later := before.String() != done.String(); later || byGTID {
			return later || record.snapshot
		}
	} else if byGTID {
		return true
	}
	order, ok := record.compare(o)
	return !ok || order < 0 || order == 0 && record.event == 0
}

func partitionOf(cfg connect.Config) connect.SourcePartition {
	return connect.NewSourcePartition(map[string]any{"server": cfg.String("topic.prefix")})
}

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
