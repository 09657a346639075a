package postgres

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/sys/retry"
)

// progressRows is the number of rows between two reports of a snapshot's progress.
const progressRows = 4096

// snapshot reads the existing rows of the captured tables in one transaction. The transaction imports the snapshot of a
// newly created replication slot, so it corresponds to an exact position in the stream.
//
// An interrupted snapshot resumes in a new transaction, which sees a later state. Say an unread row changed from v=1 to
// v=2 to v=3 in the meantime. Reading v=3 and then streaming the changes would take the row back to v=2. So the task
// first streams up to the position of the new transaction, and only then reads the remaining rows. The snapshot of a
// table that is added later works in the same way.
type snapshot struct {
	*task
	conn   *pgx.Conn
	source sourceBlock

	counted []tableInfo // the tables of the progress, including those that an earlier run has completed
	total   int64       // an estimate of their rows, or 0

	definitions map[uint32]relation // of the captured tables

	ended  *tableScan // a finished table whose last row is not emitted yet
	change cdc.Change
}

func (t *task) snapshot(ctx context.Context, p plan) (err error) {
	if !p.added {
		if err := retry.Sleep(ctx, t.cfg.Millis("snapshot.delay.ms")); err != nil {
			return err
		}
	}
	s := &snapshot{task: t, source: t.newSourceBlock()}
	s.change.Op = cdc.Read
	s.change.Position = func(cdc.Step) connect.Position { return t.at(t.position) }
	if s.conn, err = open(ctx, t.env); err != nil {
		return err
	}
	defer closeConn(ctx, s.conn)
	start, err := s.begin(ctx, p)
	if err != nil {
		return err
	}
	// Keep the stored progress only if it is from the same kind of snapshot: of all tables, or of added tables.
	if t.position.snapshot == nil || t.position.snapshot.added != p.added {
		t.position.snapshot = &snapshotProgress{added: p.added}
		t.position.snapshotCompleted = false
		t.position.after = nil
		t.position.rows = 0
	}
	readings, err := s.catchUp(ctx, p, start.commit)
	if err != nil {
		return err
	}
	if readings, err = s.skipEqualTables(ctx, readings); err != nil {
		return err
	}
	// Commit the position before emitting any row. Otherwise a crash could make the next run start from a later
	// position, and miss the deletion of a row that this run has written.
	start.snapshot = t.position.snapshot
	start.after = t.position.after
	start.rows = t.position.rows
	start.requests = t.position.requests
	start.timeline = t.position.timeline
	start.topicMap = t.position.topicMap
	start.checksums = t.position.checksums
	start.written = start.commit
	t.advance(start)
	if err := t.worker.Commit(ctx); err != nil {
		return err
	}
	// The estimate of a root says nothing about the reading of one partition.
	if !slices.ContainsFunc(readings, func(r reading) bool { return p.added && r.part != 0 }) {
		s.total = t.estimateRows(ctx, s.counted...)
	}
	s.source.setTransaction(start.xid, start.micros)
	var tables []cdc.TableID
	for _, r := range readings {
		tables = append(tables, r.id)
	}
	t.emitter.Repairs.BeginSnapshot(ctx, tables, slices.Concat(t.unfilled(), emptiedBy(readings)))
	if err := s.readAll(ctx, readings); err != nil {
		return err
	}
	t.advance(t.position.completed())
	if err := t.emitter.Repairs.EndSnapshot(ctx); err != nil {
		return err
	}
	t.env.Log.Info("snapshot completed", "rows", t.position.rows)
	s.progress("snapshot completed")
	return nil
}

// emptiedBy returns the tables whose readings start with a truncate event.
func emptiedBy(readings []reading) (ids []cdc.TableID) {
	for _, r := range readings {
		if r.truncate {
			ids = append(ids, r.id)
		}
	}
	return ids
}

// catchUp brings the stream and the topic map to the position of the snapshot's transaction, and
// returns what remains to be read.
func (s *snapshot) catchUp(ctx context.Context, p plan, at lsn) ([]reading, error) {
	srv := server{readAt: time.Now()}
	if err := srv.read(ctx, s.conn, s.settings); err != nil {
		return nil, fmt.Errorf("cannot list the tables of the snapshot: %w", err)
	}
	unfinished := s.unfinished(&srv)
	if err := s.lockShared(ctx, unfinished); err != nil || !s.streams() {
		return s.arrange(unfinished, nil), err
	}
	catalogSync := s.catalogSync(&srv)
	earlier := newTopicMap()
	switch {
	case p.resume:
		if err := s.replicate(ctx, at); err != nil {
			return nil, err
		}
		earlier = s.position.topicMap
		s.position.topicMap = catalogSync.sync(earlier)
	case s.position.topicMap != nil:
		// The connector has run before but cannot resume, so changes were lost.
		s.position.topicMap = catalogSync.afterGap(s.position.topicMap)
	default:
		s.position.topicMap = catalogSync.baseline(true)
	}
	s.reconcile(ctx, &srv, earlier)
	s.definitions = srv.definitions
	s.position.checksums = s.position.checksums.within(s.position.topicMap)
	s.pendingCatalog = nil // it may be older than the topic map
	s.setConditions(allTopics, catalogSync.warnings(s.position.topicMap))
	return s.arrange(unfinished, catalogSync.due(s.position.topicMap)), nil
}

func (s *snapshot) readAll(ctx context.Context, readings []reading) error {
	for _, r := range readings {
		if err := s.suspendAt(r.id, s.truncate(ctx, r)); err != nil {
			return fmt.Errorf("snapshot of %s: %w", r.id, err)
		}
	}
	// A table that this run leaves out may miss changes, so a later run must not continue it.
	for _, b := range s.position.bookmarks() {
		if !slices.ContainsFunc(readings, func(r reading) bool { return r.source() == b.Table }) {
			s.position.dropBookmark(b.Table)
		}
	}
	if err := s.readTables(ctx, readings); err != nil {
		return err
	}
	if err := s.releaseEnded(ctx, true); err != nil {
		return err
	}
	// Emitting a table's last row marks the table as read. Empty tables have no such row.
	for _, r := range readings {
		s.position.topicMap = s.position.topicMap.read(r)
	}
	return nil
}

// truncate emits the truncate event of a reading, if it needs one.
func (s *snapshot) truncate(ctx context.Context, r reading) error {
	if !r.truncate {
		return nil
	}
	t, _, err := s.open(ctx, r)
	o := &s.position
	if cdc.IsTableError(err) { // the repair of the suspended table takes over
		o.topicMap = o.topicMap.truncated(r)
	}
	if err != nil {
		return err
	}
	o.topicMap = o.topicMap.truncated(r)
	// The truncate event discards the rows of an earlier run, so start again at the first row.
	if b, found := o.bookmark(r.oid); found {
		b.After = nil
		o.setBookmark(b)
	}
	return s.emitTruncate(ctx, t, &s.source)
}

// withTable appends an OID to snapshotProgress.done.
func withTable(done string, oid uint32) string {
	return done + strconv.FormatUint(uint64(oid), 10) + ","
}

func (o offset) completed() offset {
	o.snapshot = nil
	o.after = nil
	o.snapshotCompleted = true
	return o
}

// begin starts the transaction and returns the position in the stream that it corresponds to.
func (s *snapshot) begin(ctx context.Context, p plan) (o offset, err error) {
	if err := initialize(ctx, s.conn, s.cfg); err != nil {
		return o, err
	}
	statements := "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;"
	if s.streams() {
		// A slot exports a snapshot only when it is created. If the connector's slot exists, a temporary slot is used.
		var slot createdSlot
		if p.postponable {
			slot, err = s.createSlotOrPostpone(ctx)
		} else {
			slot, err = s.createSlot(ctx, !p.createSlot, 0)
		}
		if err != nil {
			return o, err
		}
		defer closeConn(ctx, slot.conn)
		o.commit = slot.start
		statements += "SET TRANSACTION SNAPSHOT " + literal(slot.snapshot) + ";"
	}
	_, err = s.conn.Exec(ctx, statements+scanSettings)
	if err == nil {
		// Avoid txid_current, which would assign this transaction an ID and so block the creation of other slots.
		err = s.conn.QueryRow(ctx, "SELECT txid_snapshot_xmax(txid_current_snapshot()), "+currentLSN+"::text").
			Scan(&o.xid, &o.lsn)
	}
	// Aurora has no position without logical replication, even for snapshot.mode=initial_only.
	if needsWALLevel(err) {
		err = fmt.Errorf("%w; %s", err, s.hosting.enableLogical())
	}
	if err != nil {
		return o, fmt.Errorf("cannot start the snapshot: %w", err)
	}
	if !s.streams() {
		o.commit = o.lsn
	}
	o.lsn = o.commit
	o.micros = time.Now().UnixMicro()
	return o, nil
}

// unfinished returns the tables that a snapshot of all tables has not completed.
func (s *snapshot) unfinished(srv *server) (tables []tableInfo) {
	progress := s.position.snapshot
	done := map[string]bool{}
	for oid := range strings.SplitAfterSeq(progress.done, ",") {
		done[oid] = true
	}
	published := srv.published()
	for _, t := range srv.tables {
		if progress.added || !s.inSnapshot(t.id) {
			continue
		}
		// Skip a table whose changes are sent under the name of a partition or a root. Its own topic would get the rows
		// but never their updates.
		name, _ := published.sentAs(t)
		if s.streams() && (name.oid != t.oid || t.partitioned && !srv.viaRoot) {
			continue
		}
		s.counted = append(s.counted, t)
		if _, begun := s.position.bookmark(t.oid); begun || !done[withTable("", t.oid)] {
			tables = append(tables, t)
		}
	}
	return tables
}

// arrange merges the unfinished tables with the readings that the topic map requires, and puts the interrupted table
// first.
func (s *snapshot) arrange(unfinished []tableInfo, required []reading) (readings []reading) {
	isRequired := map[uint32]bool{}
	for _, r := range required {
		if r.part == 0 {
			isRequired[r.oid] = true
		}
		if s.position.snapshot.added {
			s.counted = append(s.counted, r.tableInfo)
		}
	}
	for _, t := range unfinished {
		if !isRequired[t.oid] {
			readings = append(readings, reading{tableInfo: t})
		}
	}
	readings = append(readings, required...)
	if i := slices.IndexFunc(readings, func(r reading) bool { return r.source() == s.position.snapshot.table }); i > 0 {
		interrupted := readings[i]
		readings = slices.Insert(slices.Delete(readings, i, i+1), 0, interrupted)
	}
	return readings
}

// lockShared locks tables from the start of the snapshot, if snapshot.locking.mode asks for that.
func (s *snapshot) lockShared(ctx context.Context, tables []tableInfo) error {
	if s.cfg.String("snapshot.locking.mode") != "shared" {
		return nil
	}
	for _, t := range tables {
		lock := fmt.Sprintf("SET lock_timeout = %d; SELECT FROM %s LIMIT 0; RESET lock_timeout",
			s.cfg.Int("snapshot.lock.timeout.ms"), quoteTable(t.id))
		if _, err := s.conn.Exec(ctx, lock); err != nil {
			return fmt.Errorf("cannot lock %s for the snapshot: %w", t.id, err)
		}
	}
	return nil
}

// lock locks a table against schema changes and returns its relfilenode. It fails if the table was rewritten or
// replaced after the transaction began, because the transaction would then see an empty table.
func (s *snapshot) lock(ctx context.Context, info tableInfo) (file uint32, err error) {
	if _, err := s.conn.Exec(ctx, "SELECT FROM "+quoteTable(info.id)+" LIMIT 0"); err != nil {
		return 0, err
	}
	// pg_class shows the file as of the transaction's snapshot, and pg_relation_filenode shows the current file.
	var changed bool
	err = s.conn.QueryRow(ctx, `SELECT coalesce(pg_relation_filenode($1::oid), 0), to_regclass($2)::oid IS DISTINCT FROM $1::oid OR EXISTS (SELECT FROM pg_class
		WHERE oid = ANY (array(SELECT relid::oid FROM pg_partition_tree($1::oid)) || $1::oid) AND relfilenode <> 0 AND relfilenode IS DISTINCT FROM pg_relation_filenode(oid))`,
		info.oid, quoteTable(info.id)).Scan(&file, &changed)
	if changed {
		err = fmt.Errorf(
			"table %s was rewritten or replaced during the snapshot, which continues when the task restarts", info.id)
	}
	return file, err
}

// sortKey returns the columns by which an interrupted read can resume: the primary key, or else the physical row
// address (ctid). order is a fingerprint that changes when stored values of these columns become meaningless, as a ctid
// does after a rewrite. There are no columns if rows have no stable order.
func sortKey(info tableInfo, rel relation, file uint32, movesStreamed bool) (columns []string, order string) {
	switch {
	case info.inherited:
	case rel.primary:
		return rel.orderBy(rel.key)
	case !info.partitioned && movesStreamed:
		columns = []string{"ctid"}
		order = fmt.Sprint("ctid:", file)
	}
	return columns, order
}

// movesStreamed reports whether each update of a table gives a record with the whole row. An update
// can move a row that has not been read to a ctid that a resumed snapshot skips.
func (s *snapshot) movesStreamed(ctx context.Context, info tableInfo) (streamed bool, err error) {
	// Without a replica identity, PostgreSQL rejects the updates of a published table.
	if !s.streams() ||
		info.identified && (info.identity != "f" || s.Skips(cdc.Update) || s.cfg.Bool("skip.messages.without.change")) {
		return false, nil
	}
	err = s.conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_publication_tables t JOIN pg_publication USING (pubname)
		WHERE pubname = $1 AND pubupdate AND schemaname = $2 AND tablename = $3 AND to_json(t)->>'rowfilter' IS NULL)`, s.publication,
		info.id.Namespace,
		info.id.Name).Scan(&streamed)
	return streamed, err
}

// rowRange selects rows by their sort key and a condition. Each part is optional.
type rowRange struct {
	after, last []string
	filter      string
}

// selectRows returns the query for a range of rows. The sort key follows the table's columns.
func selectRows(t *table, key []string, rows rowRange) (query string, args [][]byte) {
	var list, conditions []string
	for i, c := range t.columns {
		// Select NULL in place of an unused column, so that the other columns keep their positions.
		list = append(list, "NULL")
		if c.decode != nil {
			list[i] = quote(t.relation.columns[i].name)
		}
	}
	query = "SELECT " + strings.Join(append(list, key...), ", ") + " FROM " + when(t.relation.only, "ONLY ") +
		quoteTable(t.ID)
	bound := func(operator string, values []string) {
		var parameters []string
		for _, value := range values {
			args = append(args, []byte(value))
			parameters = append(parameters, "$"+strconv.Itoa(len(args)))
		}
		if parameters != nil {
			conditions = append(conditions,
				"("+strings.Join(key, ", ")+") "+operator+" ("+strings.Join(parameters, ", ")+")")
		}
	}
	bound(">", rows.after)
	bound("<=", rows.last)
	if t.relation.filter != "" {
		conditions = append(conditions, "("+t.relation.filter+")")
	}
	if rows.filter != "" {
		conditions = append(conditions, "("+rows.filter+"\n)") // the newline ends a trailing SQL comment in the user's filter
	}
	if conditions != nil {
		query += " WHERE " + strings.Join(conditions, " AND ")
	}
	// With scanSettings, a sequential scan already returns rows in ctid order.
	if key != nil && key[0] != "ctid" {
		query += " ORDER BY " + strings.Join(key, ", ")
	}
	return query, args
}

// open locks the table of a reading and returns its definition and the number of its file.
func (s *snapshot) open(ctx context.Context, r reading) (t *table, file uint32, err error) {
	if file, err = s.lock(ctx, r.tableInfo); err != nil {
		return nil, 0, err
	}
	rel, err := s.describe(ctx, s.conn, r.oid)
	if err != nil {
		return nil, 0, err
	}
	rel.id = r.id
	t, err = s.snapshotTable(ctx, rel)
	return t, file, err
}

// partFilter returns the condition for the rows of a reading's partition, or "". It is read through
// its root, on which the role has its rights; the partition's bounds let the server skip the others.
func (s *snapshot) partFilter(ctx context.Context, r reading) (filter string, err error) {
	if r.part != 0 {
		const query = "SELECT concat_ws(' AND ', 'tableoid = ' || $1::oid, pg_get_partition_constraintdef($1::oid))"
		err = s.conn.QueryRow(ctx, query, r.part).Scan(&filter)
	}
	return filter, err
}

func (s *snapshot) progress(activity string) {
	p := connect.Progress{
		Activity: activity,
		Done:     s.position.rows,
		Unit:     "rows",
		Gauges:   s.gauges,
		Warnings: s.statusWarnings(),
	}
	if s.total >= p.Done { // a total that has turned out too low would show a snapshot as complete
		p.Total = s.total
	}
	s.env.Host.Report(p)
}
