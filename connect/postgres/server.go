package postgres

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// server is a copy of the server's set-up at one moment: its settings, the role's rights, the tables and the
// publication. Validation and the task make their decisions from this copy, without further queries. It is read in one
// transaction, because concurrent DDL could otherwise make the tables and the publication disagree.
type server struct {
	at                  lsn       // the end of the flushed WAL just before the catalog was read
	readAt              time.Time // the local time just before the catalog was read
	version             int
	standby             bool
	walLevel            string // see usableWALLevel
	replicates, creates bool   // the role's rights
	superuser           bool
	slots, maxSlots     int
	maxSenders          int
	hasOtherSlots       bool  // other logical slots of the database exist, whose readers may share the publication
	oldestXID           int64 // all earlier transactions have ended
	slot                slotState
	tables              []tableInfo
	definitions         map[uint32]relation // of the captured tables, without defaults
	omitted             []omittedTable      // not in tables; see omitTables
	unknownKeyTypes     map[uint32]bool
	hosting             hosting

	publication     bool // it exists
	publicationOID  uint32
	ownsPublication bool
	allTables       bool               // it is FOR ALL TABLES
	viaRoot         bool               // it has publish_via_partition_root
	sendsStored     bool               // it has publish_generated_columns
	operations      string             // the published operations, as letters from "cudt"
	listed          map[uint32]listing // the entries that publish a table, by table OID
	excepted        map[uint32]uint32  // from each table that EXCEPT leaves out to the table that the clause names
	schemas         map[string]uint32  // the OIDs of its entries for whole schemas

	paired       bool // it has an insert publication (see inserts.go), so the connector adds its tables
	sendsInserts bool // the stream also subscribes to the insert publication
}

// listing is a publication's entry for a table.
type listing struct {
	oid        uint32
	hasColumns bool
	hasFilter  bool
}

// hasMember reports whether the publication has a table, other than through an ancestor.
func (srv *server) hasMember(t tableInfo) bool {
	if t.unlogged || srv.excepted[t.oid] != 0 {
		return false
	}
	return srv.allTables || srv.listed[t.oid].oid != 0 || srv.schemas[t.id.Namespace] != 0
}

// published returns the publication as it is.
func (srv *server) published() *publication {
	return newPublication(srv.tables, srv.hasMember, srv.viaRoot)
}

// flushedEnd is the SQL expression for the end of the flushed WAL, up to which the server can stream.
const flushedEnd = "CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END"

// flushedLSN returns the query for flushedEnd.
func flushedLSN() string { return "SELECT " + ifLogical(flushedEnd) }

// readNow reads the set-up in a new repeatable-read transaction.
func (srv *server) readNow(ctx context.Context, conn *pgx.Conn, s *settings) error {
	srv.readAt = time.Now()
	if err := conn.QueryRow(ctx, flushedLSN()).Scan(&srv.at); err != nil {
		return err
	}
	options := pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}
	return pgx.BeginTxFunc(ctx, conn, options, func(pgx.Tx) error { return srv.read(ctx, conn, s) })
}

const oldestXID = "txid_snapshot_xmin(txid_current_snapshot())"

// serverQuery selects the settings, the role's rights and the options of publication $1. Amazon RDS grants replication
// through a role, and hosted services have their own superuser roles. to_json reads the columns that older versions of
// PostgreSQL lack without causing an error.
const serverQuery = `SELECT current_setting('server_version_num')::int, pg_is_in_recovery(), ` + usableWALLevel + `,
		rolsuper OR rolreplication OR EXISTS (SELECT FROM pg_roles WHERE rolname = 'rds_replication' AND pg_has_role(oid, 'MEMBER')),
		has_database_privilege(current_database(), 'CREATE'),
		rolsuper OR EXISTS (SELECT FROM pg_roles WHERE rolname IN ('rds_superuser', 'cloudsqlsuperuser', 'alloydbsuperuser', 'azure_pg_admin', 'neon_superuser', 'supabase_privileged_role')
			AND pg_has_role(oid, 'MEMBER')),
		(SELECT count(*) FROM pg_replication_slots), current_setting('max_replication_slots')::int, current_setting('max_wal_senders')::int,
		` + oldestXID + `, coalesce(p.oid, 0), coalesce(puballtables, false),
		coalesce(to_json(p)->>'pubviaroot' = 'true', false), coalesce(to_json(p)->>'pubgencols' = 's', false),
		concat(CASE WHEN pubinsert THEN 'c' END, CASE WHEN pubupdate THEN 'u' END, CASE WHEN pubdelete THEN 'd' END,
			CASE WHEN pubtruncate THEN 't' END), coalesce(pg_has_role(pubowner, 'USAGE'), false),
		array(SELECT rolname::text FROM pg_roles WHERE rolname = ANY ($2::text[])),
		EXISTS (SELECT FROM pg_replication_slots WHERE database = current_database() AND slot_name <> $3 AND NOT temporary)
	FROM pg_roles LEFT JOIN pg_publication p ON pubname = $1 WHERE rolname = current_user`

// read reads the set-up as the connection's transaction sees it.
func (srv *server) read(ctx context.Context, conn *pgx.Conn, s *settings) error {
	var roles []string
	err := conn.QueryRow(ctx, serverQuery, s.publication, hostingRoles(), s.slot).Scan(
		&srv.version, &srv.standby, &srv.walLevel, &srv.replicates, &srv.creates, &srv.superuser,
		&srv.slots, &srv.maxSlots, &srv.maxSenders, &srv.oldestXID,
		&srv.publicationOID, &srv.allTables, &srv.viaRoot, &srv.sendsStored, &srv.operations,
		&srv.ownsPublication, &roles, &srv.hasOtherSlots,
	)
	// The remaining queries need a supported release. The caller reports the version.
	if err != nil || srv.version < oldestVersion {
		return err
	}
	srv.hosting = hostingOf(roles)
	srv.publication = srv.publicationOID != 0
	if err := srv.readEntries(ctx, conn); err != nil {
		return err
	}
	if err := srv.readInserts(ctx, conn, s); err != nil {
		return err
	}
	if srv.tables, err = listTables(ctx, conn, s); err != nil {
		return err
	}
	srv.exceptPartitions()
	var captured []uint32
	for _, t := range srv.tables {
		if s.captures(t.id) {
			captured = append(captured, t.oid)
		}
	}
	if srv.definitions, err = describeAll(ctx, conn, captured, false); err != nil {
		return err
	}
	return srv.omitTables(ctx, conn, s)
}

// readEntries reads the publication's tables and schemas. It avoids the view pg_publication_tables, which ignores the
// transaction's snapshot and shows the newest state.
func (srv *server) readEntries(ctx context.Context, conn *pgx.Conn) error {
	srv.listed = map[uint32]listing{}
	srv.excepted = map[uint32]uint32{}
	srv.schemas = map[string]uint32{}
	var table uint32
	var entry listing
	var isExcept bool
	const query = `SELECT prrelid, r.oid, to_json(r)->>'prattrs' IS NOT NULL, to_json(r)->>'prqual' IS NOT NULL,
		coalesce(to_json(r)->>'prexcept' = 'true', false) FROM pg_publication_rel r WHERE prpubid = $1`
	rows, _ := conn.Query(ctx, query, srv.publicationOID) // ForEachRow returns the error
	fields := []any{&table, &entry.oid, &entry.hasColumns, &entry.hasFilter, &isExcept}
	_, err := pgx.ForEachRow(rows, fields, func() error {
		if isExcept {
			srv.excepted[table] = table
		} else {
			srv.listed[table] = entry
		}
		return nil
	})
	if err != nil || srv.version < version15 {
		return err
	}
	var schema string
	rows, _ = conn.Query(ctx, `SELECT nspname, p.oid FROM pg_publication_namespace p
		JOIN pg_namespace n ON n.oid = pnnspid WHERE pnpubid = $1`, srv.publicationOID)
	_, err = pgx.ForEachRow(rows, []any{&schema, &entry.oid}, func() error {
		srv.schemas[schema] = entry.oid
		return nil
	})
	return err
}

// exceptPartitions adds the partitions of a table under EXCEPT to srv.excepted, because only their root has an entry.
// An inheriting table has an entry of its own, or else it is published.
func (srv *server) exceptPartitions() {
	if len(srv.excepted) == 0 {
		return
	}
	p := srv.published()
	for _, t := range srv.tables {
		for _, ancestor := range p.ancestors(t) {
			if t.partition && srv.excepted[ancestor.oid] == ancestor.oid {
				srv.excepted[t.oid] = ancestor.oid
			}
		}
	}
}
