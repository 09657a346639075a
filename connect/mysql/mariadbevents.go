package mysql

import (
	"bytes"
	"compress/flate"
	"compress/zlib"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/go-mysql-org/go-mysql/mysql"

	"ottla.dev/ottla/connect/internal/cdc"
)

// This file adapts MariaDB's binary log to the stream, which is written in terms of MySQL's events. MariaDB logs no
// BEGIN, because its GTID event starts the transaction. It compresses single events with zlib, logs sequences as if
// they were tables, and adds hidden columns to some rows. Without the last two adaptations, the stream would conclude
// that its table definitions are missing or wrong.

// The types of MariaDB's own events.
const (
	eventAnnotateRows       = 160
	eventMariaDBGTID        = 162
	eventCompressedQuery    = 165
	eventCompressedWriteV1  = 166
	eventCompressedDeleteV1 = 168
	eventCompressedWrite    = 169
	eventCompressedDelete   = 171
)

// The flags of MariaDB's GTID event. The last two are in a second, optional byte of flags.
const (
	groupStandalone  = 1 << 0 // one statement without a commit
	groupHasCommitID = 1 << 1
	groupPreparesXA  = 1 << 6
	groupXA          = groupPreparesXA | 1<<7 // prepares or completes an XA transaction

	groupStartsAlter    = 1 << 1
	groupRollsBackAlter = 1 << 3
)

// mariaDBGroup is the content of MariaDB's GTID event, which starts an event group: a transaction or a single
// statement.
type mariaDBGroup struct {
	gtid       gtid
	standalone bool
	preparesXA bool
	// noOp is set for a statement that must not be applied. With binlog_alter_two_phase, an ALTER TABLE is logged when
	// it starts, and again when it commits or is rolled back. Only the commit changes the table.
	noOp bool
}

func parseMariaDBGroup(e event) (g mariaDBGroup, err error) {
	b := buffer{data: e.body}
	g.gtid.number = int64(b.uint(8))
	g.gtid.origin = &origin{domain: uint32(b.uint(4)), server: uint32(e.serverID)}
	flags := b.uint(1)
	g.standalone = flags&groupStandalone != 0
	g.preparesXA = flags&groupPreparesXA != 0
	// Skip the optional fields that precede the second byte of flags.
	if flags&groupHasCommitID != 0 {
		b.bytes(8)
	}
	if flags&groupXA != 0 {
		b.bytes(4) // the format of the transaction's ID
		globalBytes := b.uint(1)
		branchBytes := b.uint(1)
		b.bytes(int(globalBytes + branchBytes))
	}
	g.noOp = len(b.data) > 0 && b.data[0]&(groupStartsAlter|groupRollsBackAlter) != 0
	if g.gtid.number < 0 {
		return g, errors.New("GTID sequence numbers from 2^63 on are not supported")
	}
	return g, b.err
}

func (s *stream) beginMariaDBGroup(ctx context.Context, e event) error {
	g, err := parseMariaDBGroup(e)
	if err != nil {
		return err
	}
	s.gtid = g.gtid
	s.inGroup = true
	s.inTransaction = false
	s.noOp = g.noOp
	s.excluded = s.cfg.Bool("gtid.source.filter.dml.events") && !g.gtid.matches(s.sources)
	s.micros = e.seconds * 1e6
	s.source.values[sourceGTID] = g.gtid.String()
	if g.standalone {
		// After Debezium has emitted a statement, its offset still points to the statement's GTID event, with a count
		// of events. Resuming there must not emit the statement again.
		s.repeated = s.resumesIn(e.start) && s.resume.event > 0
		return nil
	}
	if g.preparesXA {
		return s.beginXA(ctx, e, nil)
	}
	return s.begin(ctx, e, nil)
}

// learnMariaDBGTIDs queries the GTIDs before the stream's position, for an offset that has only a file position.
func (s *stream) learnMariaDBGTIDs(c *conn) error {
	gtids, err := c.mariaDBGTIDsAt(s.position)
	if err == nil {
		s.done, err = parseGTIDs(gtids)
	}
	return err
}

// annotate handles the event that has the SQL text of the following rows. Offsets do not count this event, so that they
// stay valid if include.query changes in the middle of a transaction.
func (s *stream) annotate(e event) {
	if !s.cfg.Bool("include.query") {
		return
	}
	s.source.values[sourceQuery] = decodeUTF8(e.body)
	// Debezium does count the event if include.query is set, so its number of events to skip is one too high.
	if fromDebezium := s.resume.serverUUID == ""; fromDebezium && s.start.event < s.skip.event {
		s.skip.event--
	}
}

// uncompress converts an event that log_bin_compress has compressed into the equivalent plain event.
func uncompress(e event) (event, error) {
	b := buffer{data: e.body}
	// Only the SQL text or the rows are compressed. Skip the fields before them.
	switch {
	case e.kind == eventCompressedQuery:
		e.kind = eventQuery
		b.bytes(8) // the thread and the duration
		nameLength := int(b.uint(1))
		b.bytes(2) // the error code
		b.sized(2) // the session's variables
		b.bytes(nameLength + 1)
	case e.kind <= eventCompressedDeleteV1:
		e.kind = e.kind - eventCompressedWriteV1 + eventWriteV1
		skipRowsHeader(&b, e.kind)
	case e.kind <= eventCompressedDelete:
		e.kind = e.kind - eventCompressedWrite + eventWrite
		skipRowsHeader(&b, e.kind)
	default:
		return e, fmt.Errorf("MariaDB's event type %d is not supported", e.kind)
	}
	if b.err != nil {
		return e, b.err
	}
	header := e.body[:len(e.body)-len(b.data)]
	var err error
	// The header is cloned, because appending to it would overwrite the compressed data.
	if e.body, err = inflate(slices.Clone(header), b.data, false); err != nil {
		return e, fmt.Errorf("invalid compressed event: %w", err)
	}
	return e, nil
}

// skipRowsHeader reads a row event up to its first row.
func skipRowsHeader(b *buffer, kind byte) {
	b.bytes(8) // the table and the flags
	if kind >= eventWrite {
		b.bytes(int(b.uint(2)) - 2)
	}
	bitmapBytes := (int(b.packed()) + 7) / 8
	b.bytes(bitmapBytes)
	if kind == eventUpdate || kind == eventUpdateV1 {
		b.bytes(bitmapBytes)
	}
}

// inflate appends the content of compressed data: a byte whose lowest bits give the size of the next
// field, the length of the content, and a zlib stream. With bare, the stream has no header and checksum.
func inflate(out, data []byte, bare bool) ([]byte, error) {
	const (
		lengthBits = 0x07
		methodBits = 0xf0
		zlibMethod = 0x80
	)
	b := buffer{data: data}
	header := b.uint(1)
	length := b.big(int(header & lengthBits))
	if b.err != nil || header&methodBits != zlibMethod || length > maxEventBytes {
		return nil, errors.New("unknown header")
	}
	var in io.Reader
	var err error
	if bare {
		in = flate.NewReader(bytes.NewReader(b.data))
	} else if in, err = zlib.NewReader(bytes.NewReader(b.data)); err != nil {
		return nil, err
	}
	// The buffer grows with the content, because the length is not verified yet.
	content := bytes.NewBuffer(out)
	_, err = io.CopyN(content, in, length)
	return content.Bytes(), err
}

// isSequence reports whether a table map event describes a sequence, which MariaDB logs as a table.
func (s *stream) isSequence(ctx context.Context, id cdc.TableID, b buffer) (bool, error) {
	// A sequence has eight columns, so most tables are ruled out without a query. The types of the first columns can
	// vary. The last four are the increment, the size of the cache, whether it cycles, and the number of cycles.
	const columns = 8
	end := []byte{
		mysql.MYSQL_TYPE_LONGLONG, mysql.MYSQL_TYPE_LONGLONG, mysql.MYSQL_TYPE_TINY, mysql.MYSQL_TYPE_LONGLONG,
	}
	if codes := b.bytes(int(b.packed())); !s.mariaDB || len(codes) != columns || !bytes.HasSuffix(codes, end) {
		return false, nil
	}
	c, err := s.session(ctx)
	if err != nil {
		return false, err
	}
	// A sequence that has been dropped since is not listed at all, so check that no table has the name.
	rows, err := c.query("SELECT 1 FROM information_schema.tables WHERE table_type <> 'SEQUENCE' AND " + namesTable(id))
	return len(rows) == 0, err
}

// adaptMariaDB rejects a table with fractional seconds in MariaDB's old format, and sets m.hidden to the number of
// hidden columns in its row events.
func (s *stream) adaptMariaDB(ctx context.Context, m *mapping) error {
	fields := m.table.fields
	for i, column := range m.columns[:min(len(fields), len(m.columns))] {
		old := []byte{mysql.MYSQL_TYPE_TIME, mysql.MYSQL_TYPE_DATETIME, mysql.MYSQL_TYPE_TIMESTAMP}
		if slices.Contains(old, column.code) && fields[i].column.Length > 0 {
			return cdc.TableError{Err: fmt.Errorf("column %s of %s has fractional seconds in the format of "+
				"MariaDB 5.3, which is not supported; set mysql56_temporal_format=ON, and rebuild the table with "+
				"ALTER TABLE … FORCE", fields[i].column.Name, m.table.ID)}
		}
	}
	// Each unique key that is too long for an index adds a hidden BIGINT column with its hash. Extra columns could also
	// mean that the definition is outdated, so the server must confirm that the table has enough such keys.
	extra := m.columns[min(len(fields), len(m.columns)):]
	isOther := func(c storage) bool { return c.code != mysql.MYSQL_TYPE_LONGLONG }
	if len(extra) == 0 || slices.ContainsFunc(extra, isOther) {
		return nil
	}
	c, err := s.session(ctx)
	if err != nil {
		return err
	}
	hashed, err := c.query("SELECT DISTINCT index_name FROM information_schema.statistics " +
		"WHERE index_type = 'HASH' AND non_unique = 0 AND " + namesTable(m.table.ID))
	if len(extra) <= len(hashed) {
		m.hidden = len(extra)
	}
	return err
}
