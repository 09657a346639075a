package postgres

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pglogrepl"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/incremental"
)

// PostgreSQL can restart a stream only at a transaction boundary. If a task stops after 600 rows of a transaction with
// 1,000, the server sends all 1,000 again. So an offset has two positions: the commit from which to restart, and the
// last record that was written, up to which the task skips.
//
// The offset is also the task's only durable state. It carries the progress of snapshots, the known tables and the
// warnings, so that they are committed together with the position.

type lsn = pglogrepl.LSN

// The values of messageType that are not changes of rows.
const (
	kindBegin  = "BEGIN"
	kindCommit = "COMMIT"
)

// offset is a source offset. Its JSON is Debezium's, with additional members that Debezium ignores.
type offset struct {
	// kind is the last message that was processed completely. It is empty before the first.
	kind   string
	lsn    lsn   // of that message, or else of the snapshot
	events int64 // how many changes with this LSN are processed; the rows of a COPY share an LSN
	xid    int64
	micros int64
	// commit is where the stream restarts: all transactions that commit before it are complete.
	commit lsn
	// partial identifies the last written record of a change that has several records, such as a delete and its
	// tombstone. Debezium ignores this member and repeats the whole change.
	partial mark
	counts  []cdc.Count // with transaction metadata

	snapshot          *snapshotProgress // of an incomplete snapshot
	after             []string          // the sort key of the last row of snapshot.table
	rows              int64             // read by the snapshot
	snapshotCompleted bool              // this is the offset of a snapshot's last row
	incremental       bool              // Debezium was taking an incremental snapshot
	requests          *requests
	warnings          string // see cdc.Warnings; task.at sets it
	repairs           string // likewise; see cdc.Repairs
	incomplete        string // likewise; see incompleteTables
	publication       string // likewise; see choosePublication

	// These are nil if the offset lacks them, as those of Debezium do.
	timeline  *timeline
	topicMap  *topicMap
	checksums checksums // as they were at commit
	// written is the end of the WAL that emitted records depend on. While only uncaptured tables change, commit
	// advances and written does not. After a database failover, written shows whether the lost WAL mattered.
	written lsn
}

// snapshotProgress is the part of an offset that changes only between tables.
type snapshotProgress struct {
	done  string // the OIDs of the complete tables, each followed by a comma
	table uint32
	order string // identifies the sort key of table
	added bool   // the snapshot reads only what the topic map requires
	// others are the unfinished tables besides table, if several are read at a time.
	others []bookmark
}

// inFullSnapshot reports whether a snapshot of all tables is incomplete.
func (o *offset) inFullSnapshot() bool { return o.snapshot != nil && !o.snapshot.added }

// mark identifies a record in a transaction. Changes have rising LSNs within one transaction,
// although not across transactions.
type mark struct {
	xid    int64
	lsn    lsn
	events int64
	step   cdc.Step
}

// done returns the last step of a change that is already written, given that m is the last written record. It returns 0
// if no record of the change is written, and cdc.StepLast if all are.
func (m mark) done(xid int64, at lsn, events int64) cdc.Step {
	switch order := cmp.Or(cmp.Compare(at, m.lsn), cmp.Compare(events, m.events)); {
	case xid != m.xid || order > 0:
		return 0
	case order == 0:
		return m.step
	}
	return cdc.StepLast
}

// resume returns the last written record of the transaction that the offset is in, if any.
func (o *offset) resume() mark {
	switch {
	case o.partial.step != 0:
		return o.partial
	case o.kind == "" || o.kind == kindCommit:
		return mark{}
	case o.kind == kindBegin:
		return mark{xid: o.xid}
	}
	return mark{o.xid, o.lsn, max(o.events, 1), cdc.StepLast}
}

// boundary returns an offset at a position between two transactions, and carries over the rest of the task's state.
func (o *offset) boundary(at lsn) offset {
	return offset{
		kind:      kindCommit,
		lsn:       at,
		commit:    at,
		xid:       o.xid,
		micros:    o.micros,
		snapshot:  o.snapshot,
		after:     o.after,
		rows:      o.rows,
		requests:  o.requests,
		timeline:  o.timeline,
		topicMap:  o.topicMap,
		checksums: o.checksums,
		written:   o.written,
	}
}

const partialFormat = "%d:%d:%d:%d"

// MarshalJSON returns the offset as it is stored.
func (o *offset) MarshalJSON() ([]byte, error) {
	// Kafka Connect allows only primitive values in an offset, so nested state is encoded as strings.
	m := map[string]any{"lsn": uint64(o.lsn), "ts_usec": o.micros}
	if o.xid != 0 {
		m["txId"] = o.xid
	}
	if o.kind != "" {
		m["messageType"] = o.kind
		m["lsn_proc"] = uint64(o.lsn)
		m["lsn_commit"] = uint64(o.commit)
	}
	if o.events > 0 {
		m["lsn_events_processed"] = o.events
	}
	if p := o.partial; p.step != 0 {
		m["ottla_partial"] = fmt.Sprintf(partialFormat, p.xid, uint64(p.lsn), p.events, p.step)
	}
	for _, c := range o.counts {
		m["transaction_id"] = fmt.Sprint(o.xid)
		m["transaction_data_collection_order_"+c.Table] = c.Events
	}
	if o.snapshot != nil || o.snapshotCompleted {
		m["snapshot"] = "INITIAL"
		m["last_snapshot_record"] = o.snapshotCompleted
		m["snapshot_completed"] = o.snapshotCompleted
	}
	if p := o.snapshot; p != nil {
		p.addMembers(m, o)
	}
	if t := o.timeline; t != nil {
		m["ottla_system"] = t.system
		m["ottla_timeline"] = t.id
		m["ottla_timeline_start"] = uint64(t.start)
		m["ottla_written"] = uint64(o.written)
	}
	if o.topicMap != nil {
		m["ottla_tables"] = o.topicMap.String()
	}
	if len(o.checksums) > 0 {
		text, err := json.Marshal(o.checksums)
		if err != nil {
			return nil, err
		}
		m["ottla_checksums"] = string(text)
	}
	for name, text := range map[string]string{
		"ottla_warnings": o.warnings, "ottla_repairs": o.repairs, "ottla_incomplete": o.incomplete,
		"ottla_publication": o.publication,
	} {
		if text != "" {
			m[name] = text
		}
	}
	if o.requests != nil {
		text, err := json.Marshal(o.requests)
		if err != nil {
			return nil, err
		}
		m["ottla_incremental"] = string(text)
	}
	return json.Marshal(m)
}

// addMembers adds the members of an offset in an incomplete snapshot. Encoding numbers and strings cannot fail.
func (p *snapshotProgress) addMembers(m map[string]any, o *offset) {
	after, _ := json.Marshal(o.after)
	m["ottla_snapshot_done"] = p.done
	m["ottla_snapshot_table"] = p.table
	m["ottla_snapshot_order"] = p.order
	m["ottla_snapshot_after"] = string(after)
	m["ottla_snapshot_rows"] = o.rows
	if len(p.others) > 0 {
		others, _ := json.Marshal(p.others)
		m["ottla_snapshot_others"] = string(others)
	}
	if p.added {
		m["ottla_snapshot_added"] = true
	}
}

// UnmarshalJSON reads an offset of this connector or of Debezium.
func (o *offset) UnmarshalJSON(data []byte) error {
	var m struct {
		LSN         uint64 `json:"lsn"`
		Processed   uint64 `json:"lsn_proc"`
		Commit      uint64 `json:"lsn_commit"`
		Events      int64  `json:"lsn_events_processed"`
		Kind        string `json:"messageType"`
		XID         int64  `json:"txId"`
		Micros      int64  `json:"ts_usec"`
		Snapshot    any    `json:"snapshot"` // true before Debezium 3.0
		Last        bool   `json:"last_snapshot_record"`
		Completed   bool   `json:"snapshot_completed"`
		Incremental string `json:"incremental_snapshot_collections"`
		Requests    string `json:"ottla_incremental"`
		Partial     string `json:"ottla_partial"`
		Done        string `json:"ottla_snapshot_done"`
		Table       uint32 `json:"ottla_snapshot_table"`
		Order       string `json:"ottla_snapshot_order"`
		After       string `json:"ottla_snapshot_after"`
		Others      string `json:"ottla_snapshot_others"`
		Rows        int64  `json:"ottla_snapshot_rows"`
		Added       bool   `json:"ottla_snapshot_added"`
		System      string `json:"ottla_system"`
		Timeline    int32  `json:"ottla_timeline"`
		Start       uint64 `json:"ottla_timeline_start"`
		Written     uint64 `json:"ottla_written"`
		Tables      string `json:"ottla_tables"`
		Checksums   string `json:"ottla_checksums"`
		Warnings    string `json:"ottla_warnings"`
		Repairs     string `json:"ottla_repairs"`
		Incomplete  string `json:"ottla_incomplete"`
	}
	if err := json.Unmarshal(data, &m); err != nil {
		return err
	}
	*o = offset{
		lsn:         lsn(cmp.Or(m.Processed, m.LSN, m.Commit)),
		events:      m.Events,
		xid:         m.XID,
		micros:      m.Micros,
		incremental: m.Incremental != "",
		warnings:    m.Warnings,
		repairs:     m.Repairs,
		incomplete:  m.Incomplete,
	}
	o.commit = cmp.Or(lsn(m.Commit), o.lsn)
	if o.lsn == 0 {
		return errors.New("missing member lsn")
	}
	if m.Processed != 0 {
		o.kind = m.Kind
	}
	// Old Debezium releases store no message type, and a message outside a transaction has no transaction ID. For a
	// position inside a transaction, any kind of row change has the same effect on resume.
	if m.Processed != 0 && (m.Kind == "" || m.XID == 0) {
		o.kind = kindCommit
		if m.Processed != m.Commit && m.XID != 0 {
			o.kind = "UPDATE"
		}
	}
	p := &o.partial
	if m.Partial != "" {
		if _, err := fmt.Sscanf(m.Partial, partialFormat, &p.xid, (*uint64)(&p.lsn), &p.events, &p.step); err != nil {
			return fmt.Errorf("invalid member ottla_partial: %w", err)
		}
	}
	var err error
	if o.requests, err = incremental.ParseRequests(m.Requests); err != nil {
		return err
	}
	if m.System != "" {
		o.timeline = &timeline{system: m.System, id: m.Timeline, start: lsn(m.Start)}
		o.written = lsn(m.Written)
	}
	if m.Tables != "" {
		if o.topicMap, err = parseTopicMap(m.Tables); err != nil {
			return fmt.Errorf("invalid member ottla_tables: %w; remove it to accept the topics as they are", err)
		}
		if o.checksums, err = parseChecksums(m.Checksums); err != nil {
			return err
		}
	}

	// The remaining members apply only to the offset of a snapshot.
	if m.Snapshot != true && m.Snapshot != "true" && m.Snapshot != "INITIAL" {
		return nil
	}
	if o.snapshotCompleted = m.Last || m.Completed; !o.snapshotCompleted {
		o.snapshot = &snapshotProgress{done: m.Done, table: m.Table, order: m.Order, added: m.Added}
		o.rows = m.Rows
		if err := json.Unmarshal([]byte(cmp.Or(m.After, "null")), &o.after); err != nil {
			return fmt.Errorf("invalid member ottla_snapshot_after: %w", err)
		}
		if err := json.Unmarshal([]byte(cmp.Or(m.Others, "null")), &o.snapshot.others); err != nil {
			return fmt.Errorf("invalid member ottla_snapshot_others: %w", err)
		}
	}
	return nil
}

func partitionOf(cfg connect.Config) connect.SourcePartition {
	return connect.NewSourcePartition(map[string]any{"server": cfg.String("topic.prefix")})
}

// checkOffset validates an offset that a user wants to set. A null value resets the offset.
func checkOffset(cfg connect.Config, partition, value []byte) error {
	var members map[string]any
	err := json.Unmarshal(partition, &members)
	if err != nil || connect.NewSourcePartition(members) != partitionOf(cfg) {
		return fmt.Errorf("invalid partition: it must be %s", partitionOf(cfg))
	}
	if len(value) == 0 || string(value) == "null" {
		return nil
	}
	if err := json.Unmarshal(value, new(offset)); err != nil {
		return fmt.Errorf("invalid offset: %w", err)
	}
	return nil
}
