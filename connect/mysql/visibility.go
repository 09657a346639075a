package mysql

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
	"ottla.dev/ottla/internal/sys/retry"
)

// maxChunkWait is how long the stream stands still for a transaction to become visible.
const maxChunkWait = 250 * time.Millisecond

// visibility tracks the transactions that the stream has had, but that queries may not see. A chunk without
// them would follow their records with older values.
//
// The server logs a transaction before it commits it, and a semisynchronous one waits in between. An XA
// transaction is logged when it is prepared.
type visibility struct {
	marked  bool                     // no captured table has changed since the last watermark
	changed []cdc.TableID            // by the current transaction
	xa      map[string][]cdc.TableID // by each prepared XA transaction
	emitted []incremental.Request    // those of which this stream has emitted rows
}

func (v *visibility) noteChange(id cdc.TableID) {
	v.marked = false
	if !slices.Contains(v.changed, id) {
		v.changed = append(v.changed, id)
	}
}

func (v *visibility) noteEmitted(r incremental.Request) {
	if !slices.Contains(v.emitted, r) {
		v.emitted = append(v.emitted, r)
	}
}

// noteXA follows an XA statement, given without its first word.
func (s *stream) noteXA(command string) {
	n := &s.chunks
	verb, xid, _ := strings.Cut(command, " ")
	_, known := n.xa[xid]
	switch verb {
	case "END":
		if n.xa == nil {
			n.xa = map[string][]cdc.TableID{}
		}
		s.xid = xid
		n.xa[xid] = slices.Clone(n.changed)
		return
	case "COMMIT", "ROLLBACK":
		delete(n.xa, xid)
		n.marked = false
	}
	if verb != "COMMIT" || known {
		return
	}
	// It was prepared before the stream started, so any row that has been read can be older than its changes.
	n.invalidate()
	if next, err := s.requests.Add(n.emitted...); err != nil {
		s.warn(fmt.Sprintf("incremental snapshots may lack the XA transaction %s, and need a new signal: %v", xid, err))
	} else {
		s.requests = next
	}
	n.emitted = nil
}

// awaitVisible returns "" once queries of a table see all that the stream has had. Otherwise it returns what
// they wait for, as the end of the task's activity.
func (s *stream) awaitVisible(ctx context.Context, id cdc.TableID) (waiting string, err error) {
	for _, changed := range s.chunks.xa {
		if slices.Contains(changed, id) {
			return ", waiting for a prepared XA transaction", nil
		}
	}
	if !s.mariaDB && (s.done == nil || s.variables["gtid_mode"] != "ON") {
		return "", s.writeWatermark()
	}
	for start := time.Now(); time.Since(start) < maxChunkWait; {
		if visible, err := s.isVisible(); visible || err != nil {
			return "", err
		}
		if err := retry.Sleep(ctx, 2*time.Millisecond); err != nil {
			return "", err
		}
	}
	return ", waiting for a transaction that a semisynchronous replica has not confirmed", nil
}

// isVisible reports whether the server has committed the transactions that the stream has had.
func (s *stream) isVisible() (bool, error) {
	c := s.chunks.conn
	if s.mariaDB {
		committed, err := c.mariaDBCommitted()
		order, _ := committed.compare(s.position)
		// With another server's position, the stream has had no transaction of this one.
		return order >= 0 || s.position.serverUUID != s.variables["server_uuid"], err
	}
	text, err := c.value("SELECT @@global.gtid_executed")
	if err != nil {
		return false, err
	}
	executed, err := parseGTIDs(text)
	if err != nil {
		return false, err
	}
	for id, seen := range s.done.intervals { // the server need not have those that are not captured
		if !s.sources.Match(id.String()) {
			executed.intervals[id] = seen
		}
	}
	return executed.Contain(s.done), nil
}

// writeWatermark commits a transaction. Without GTIDs, MySQL does not show which ones it has committed, but
// it commits them in the order of the log.
func (s *stream) writeWatermark() error {
	const remedy = "or set gtid_mode=ON, with which the connector does not write"
	n := &s.chunks
	switch {
	case n.marked:
		return nil
	case len(s.signalTables) == 0, s.cfg.Bool("read.only"):
		return errors.New("without GTIDs it must write to a signaling table; set " + signalProperty +
			" and read.only=false, " + remedy)
	case s.variables["binlog_order_commits"] != "ON":
		return errors.New("without GTIDs it needs binlog_order_commits=ON; set that, " + remedy)
	}
	name := ddl.QuoteTable(s.signalTables[0])
	id := "ottla-" + rand.Text()
	statements := []string{
		"BEGIN", fmt.Sprintf("INSERT INTO %s VALUES ('%s', '%sopen', '{}')", name, id, incremental.WatermarkPrefix),
	}
	// An ID that is a number would be compared as one.
	definition := s.catalog.Table(s.signalTables[0])
	if s.cfg.String(watermarkProperty) == "insert_delete" && definition != nil &&
		definition.Columns[0].HasCharacters() {
		statements = append(statements,
			fmt.Sprintf("DELETE FROM %s WHERE %s = '%s'", name, ddl.Quote(definition.Columns[0].Name), id))
	}
	if err := n.conn.exec(append(statements, "COMMIT")...); err != nil {
		return fmt.Errorf("cannot write a watermark: %w; let the user write to %s, %s", err, name, remedy)
	}
	n.marked = true
	return nil
}
