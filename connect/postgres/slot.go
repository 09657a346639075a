package postgres

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// A replication slot makes the server retain WAL for the connector. If the slot is at LSN 500 and the stored offset at
// 300, as after the slot was dropped and created again, the server starts at 500 without an error and the changes in
// between are lost.
//
// So each start compares the slot with the offset (gap), and decides whether to resume, take a new snapshot or fail
// (plan). This file also creates slots.

// slotState is what the server knows about the connector's slot.
type slotState struct {
	exists             bool
	invalid            bool // the server has removed WAL or rows that it needs
	plugin, database   string
	activePID          int
	restart, confirmed lsn
	end                lsn    // of the server's WAL
	diverged           string // why the server's history does not contain the offset, if so
	rewound            bool   // a failover or restore of Kafka has moved the offset back
	removal            string // see hosting.slotLoss
}

const currentLSN = `(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END)`

// usableWALLevel is the SQL expression for the wal_level that is in effect once the connector has its slot. From
// PostgreSQL 19 on, a primary raises effective_wal_level from replica to logical while it has a logical slot. A standby
// has the level of its primary. Earlier versions lack that setting.
const usableWALLevel = `CASE WHEN current_setting('effective_wal_level', true) = 'replica' AND NOT pg_is_in_recovery()
	THEN 'logical' ELSE coalesce(current_setting('effective_wal_level', true), current_setting('wal_level')) END`

// ifLogical wraps an expression for a position of the WAL, which becomes 0 unless usableWALLevel is logical. Aurora
// rejects such an expression until logical replication is on, and validation must get far enough to print its remedy.
func ifLogical(position string) string {
	return "(CASE WHEN " + usableWALLevel + " = 'logical' THEN " + position + " ELSE '0/0' END)::text"
}

func dropSlotSQL(slot string) string {
	return "SELECT pg_drop_replication_slot(" + literal(slot) + ");"
}

func (c *catalog) readSlot(ctx context.Context) (s slotState, err error) {
	// Read the row as JSON, because the columns that report an invalid slot differ between PostgreSQL releases.
	query := `SELECT slot_name IS NOT NULL, coalesce(to_json(s)->>'wal_status' = 'lost' OR to_json(s)->>'conflicting' = 'true' OR to_json(s)->>'invalidation_reason' <> '', false),
		coalesce(plugin, ''), coalesce(database, ''), coalesce(active_pid, 0), coalesce(restart_lsn, '0/0')::text, coalesce(confirmed_flush_lsn, '0/0')::text, ` + ifLogical(currentLSN) + `
		FROM (SELECT) one LEFT JOIN pg_replication_slots s ON slot_name = $1`
	err = c.with(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, query, c.env.Config.String("slot.name")).Scan(&s.exists, &s.invalid, &s.plugin,
			&s.database, &s.activePID, &s.restart, &s.confirmed, &s.end)
	})
	s.removal = c.hosting.slotLoss
	return s, err
}

func (s slotState) gauges() map[string]float64 {
	if s.restart == 0 {
		return map[string]float64{}
	}
	return map[string]float64{
		"retained_wal_bytes":    float64(s.end - min(s.restart, s.end)),
		"unconfirmed_wal_bytes": float64(s.end - min(s.confirmed, s.end)),
	}
}

// gap returns the reason why the slot cannot continue from an offset, or "".
func (s slotState) gap(name string, o *offset) string {
	switch {
	case s.diverged != "":
		return s.diverged
	case !s.exists:
		return strings.TrimSuffix(fmt.Sprintf("replication slot %s does not exist, but the stored offset is at %v; %s",
			name, o.commit, s.removal), "; ")
	case s.invalid:
		return fmt.Sprintf("replication slot %s was invalidated, usually because it exceeded max_slot_wal_keep_size",
			name)
	case o.commit > s.end:
		return fmt.Sprintf(
			"the stored offset at %v is beyond the end of the server's WAL at %v, so the database was restored or is a different one",
			o.commit, s.end)
	case s.confirmed > max(o.commit, o.lsn):
		return fmt.Sprintf(
			"replication slot %s is at %v, ahead of the stored offset at %v, so it was recreated, advanced or read by another client, "+
				"or a failover or a restore has moved the offset back", name, s.confirmed, o.commit)
	}
	return ""
}

// isAheadAfterRewind reports whether a failover or a restore of the Kafka cluster explains a gap. The connector in the
// lost cluster has confirmed changes that this cluster never got, and the server does not send them again.
func (s slotState) isAheadAfterRewind(o *offset) bool {
	return s.rewound && s.diverged == "" && !s.invalid && s.confirmed > max(o.commit, o.lsn)
}

// plan holds the steps with which a task starts.
type plan struct {
	resume               bool // the stream continues from the stored offset
	snapshot             bool
	added                bool // the snapshot reads only what the topic map requires
	postponable          bool // the stream may continue instead, and the snapshot follow later
	dropSlot, createSlot bool
	warning              string
	notice               string // the reason for an automatic new snapshot, which is only logged
}

// plan decides how to start. o is nil if no offset is stored.
func (s *settings) plan(o *offset, slot slotState) (plan, error) {
	fresh := plan{snapshot: s.snapshots(), dropSlot: slot.invalid, createSlot: !slot.exists || slot.invalid}
	// Two connectors on one slot would each consume changes that the other needs.
	if o == nil && slot.activePID != 0 {
		return plan{}, fmt.Errorf(
			"replication slot %s is in use by server process %d, and this connector has no offset for it; "+
				"give each connector its own slot.name", s.slot, slot.activePID)
	}
	if o == nil {
		return fresh, nil
	}
	gap := slot.gap(s.slot, o)
	switch strategy := s.cfg.String("offset.mismatch.strategy"); {
	case gap == "":
		// Resume, and continue any snapshot that was interrupted.
		full := s.mode == "always" || o.inFullSnapshot() && s.snapshots()
		added := !full && o.snapshot != nil && o.snapshot.added
		return plan{resume: true, snapshot: full || added, added: added}, nil
	case slot.isAheadAfterRewind(o) && slot.activePID != 0:
		// The other connector would move the slot beyond a new snapshot too. The worker starts the task again.
		return plan{}, fmt.Errorf("replication slot %s is still in use by server process %d after a failover or a "+
			"restore; the connector takes a new snapshot once the connector in the former cluster has stopped",
			s.slot, slot.activePID)
	case slot.isAheadAfterRewind(o):
		// The snapshot marks each topic as stale (staleGap), so a repair follows and writes the lost deletes.
		fresh.notice = fmt.Sprintf("a failover or a restore has moved the offset back to %v, "+
			"but replication slot %s is at %v", o.commit, s.slot, slot.confirmed)
	case s.mode == "always" || s.mode == "when_needed":
		fresh.warning = gap +
			"; a new snapshot replaces the missing changes, but it cannot report rows that were deleted"
	case strategy == "trust_slot" || strategy == "trust_greater_lsn" || s.cfg.Bool("slot.drop.on.stop"):
		fresh.snapshot = o.inFullSnapshot() && s.snapshots()
		fresh.warning = gap + "; as configured, the connector continues without the changes in between"
	default:
		return plan{}, gapError(gap)
	}
	return fresh, nil
}

func gapError(gap string) error {
	return errors.New("changes may be missing: " + gap +
		". To take a new snapshot, set snapshot.mode=when_needed. To continue without them, set offset.mismatch.strategy=trust_slot")
}

// checkSlotAgain fails if the slot no longer matches the position.
func (t *task) checkSlotAgain(ctx context.Context) error {
	slot, err := t.readSlot(ctx)
	if gap := slot.gap(t.slot, &t.position); err == nil && gap != "" {
		return gapError(gap)
	}
	return err
}

// createdSlot is a new slot. Its snapshot, which contains exactly the transactions that commit
// before start, can be imported until conn is used again or closed.
type createdSlot struct {
	conn           *pgconn.PgConn
	name, snapshot string
	start          lsn
}

// createSlot creates the connector's slot, or a temporary slot that the server drops when the connection closes. Unless
// maxWait is 0, it fails with lockNotAvailable after waiting that long for an open transaction.
func (t *task) createSlot(ctx context.Context, temporary bool, maxWait time.Duration) (s createdSlot, err error) {
	s.name = t.slot
	options := "LOGICAL pgoutput EXPORT_SNAPSHOT"
	if temporary {
		s.name = "ottla_snapshot_" + strings.ToLower(rand.Text())
		options = "TEMPORARY " + options
	} else if t.cfg.Bool("slot.failover") && t.version >= 170000 && !t.standby {
		options = "LOGICAL pgoutput (SNAPSHOT 'export', FAILOVER true)"
	}
	t.report("creating replication slot " + s.name + ", which waits for the server's open transactions to end")
	if s.conn, err = openReplication(ctx, t.env, queryTimeout); err != nil {
		return s, err
	}
	// The timeout must be on the server. If the client just disconnected, the server would go on waiting and keep the
	// slot.
	if maxWait > 0 {
		if err := s.conn.Exec(ctx, fmt.Sprint("SET lock_timeout = ", maxWait.Milliseconds())).Close(); err != nil {
			closeConn(ctx, s.conn)
			return s, fmt.Errorf("cannot set lock_timeout: %w", err)
		}
	}
	result, err := pglogrepl.ParseCreateReplicationSlot(s.conn.Exec(ctx,
		"CREATE_REPLICATION_SLOT "+quote(s.name)+" "+options))
	if err == nil {
		s.snapshot = result.SnapshotName
		s.start, err = pglogrepl.ParseLSN(result.ConsistentPoint)
	}
	if err == nil {
		return s, nil
	}
	closeConn(ctx, s.conn)
	if sqlState(err) == limitExceeded {
		err = fmt.Errorf("%w; %s", err, t.hosting.freeSlot())
	}
	return s, fmt.Errorf("cannot create replication slot %s: %w", s.name, err)
}
