package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect/internal/cdc"
)

// This file keeps the connector from making the application's writes fail. PostgreSQL accepts a table without a replica
// identity into a publication, and from then on rejects every UPDATE and DELETE on it, because it cannot send the old
// key.
//
// There are two safeguards. The review of the set-up predicts the problem from the catalog (obstacle), and names the
// statement that fixes it (remedy). Then setUp tests the affected tables inside the transaction that changes the
// publication, and rolls back if the server would reject writes.

// probeLockMillis is how long the test of a table waits for its lock.
const probeLockMillis = 200

// errWouldBreakWrites marks the error of a set-up that was rolled back for the sake of the application.
var errWouldBreakWrites = errors.New("the database was not changed")

// obstacle is why PostgreSQL rejects UPDATE and DELETE on a table while it is published.
type obstacle int

const (
	noObstacle    obstacle = iota
	noIdentity             // which includes a deferrable primary key
	storedUnsent           // the replica identity has a stored generated column that is not published
	virtualUnsent          // it has a virtual generated column, which cannot be published
)

// sendsStored reports whether the publication sends, or will send, a table's stored generated columns. Any column list
// is assumed to include them, because a review does not read the list's contents.
func (r *review) sendsStored(t tableInfo) bool {
	srv := &r.server
	return srv.version >= version18 && (!srv.publication || srv.sendsStored || srv.listed[t.oid].hasColumns)
}

// obstacleOf returns the obstacle of a table with a replica identity that has generated columns of
// the given kinds.
func (r *review) obstacleOf(t tableInfo, identified bool, generated string) obstacle {
	srv := &r.server
	switch {
	case t.partitioned || srv.publication && !strings.ContainsAny(srv.operations, "ud"):
		return noObstacle
	case !identified:
		return noIdentity
	case srv.version >= version18 && strings.Contains(generated, generatedVirtual):
		return virtualUnsent
	case srv.version >= version18 && strings.Contains(generated, generatedStored) && !r.sendsStored(t):
		return storedUnsent
	}
	return noObstacle
}

// obstacle returns the obstacle that a table has after replica.identity.autoset.values is applied.
func (r *review) obstacle(t tableInfo) obstacle {
	rule, changes := r.newIdentity(t)
	switch {
	case !changes:
		return r.obstacleOf(t, t.identified, t.identityGenerated)
	case rule.code == "f":
		return r.obstacleOf(t, true, t.generated)
	}
	return r.obstacleOf(t, rule.code == "i" || rule.code == "d" && t.usableKey, "")
}

// breaks reports whether a publication makes PostgreSQL reject UPDATE and DELETE on a table.
func (r *review) breaks(p *publication, t tableInfo) bool {
	return r.obstacle(t) != noObstacle && p.covers(t)
}

// remedy returns the statement that removes a table's obstacle. If there is none, complete is false
// and it returns a comment in SQL.
func (r *review) remedy(t tableInfo) (statement string, complete bool) {
	alter := "ALTER TABLE " + quoteTable(t.id) + " REPLICA IDENTITY "
	sendStored := "ALTER PUBLICATION " + quote(r.publication) + " SET (publish_generated_columns = stored);"
	withFull := r.obstacleOf(t, true, t.generated)
	switch found := r.obstacle(t); {
	case found == noObstacle:
		return "", true
	case found == storedUnsent:
		return sendStored, true
	case withFull == noObstacle:
		return alter + "FULL;", true
	case withFull == storedUnsent:
		return sendStored + " " + alter + "FULL;", true
	case t.usableKey:
		return alter + "DEFAULT;", true
	}
	const needsKey = " has a virtual generated column, so it needs a primary key that is not deferrable"
	return sqlComment(t.id.String() + needsKey), false
}

// sqlComment returns a comment in SQL. A name in the text can neither end it nor open a nested comment.
func sqlComment(text string) string {
	return "/* " + strings.NewReplacer("*/", "* /", "/*", "/ *").Replace(text) + " */"
}

// remedies returns the remedies for a table and its partitions.
func (r *review) remedies(p *publication, t tableInfo) (statements string, complete bool) {
	holders := []tableInfo{t}
	if t.partitioned {
		holders = p.descendants[t.oid]
	}
	complete = true
	var list []string
	for _, holder := range holders {
		statement, ok := r.remedy(holder)
		complete = complete && ok
		if statement != "" {
			list = append(list, statement)
		}
	}
	return strings.Join(list, " "), complete
}

// withdraw returns the tables that must leave the publication to become writable again, because they or their
// partitions have lost the replica identity. Each table is added and read again once it has an identity. The
// application's updates and deletes keep failing while the task is stopped, paused or in a snapshot.
func (r *review) withdraw() map[uint32]bool {
	srv := &r.server
	p := srv.published()
	tables := map[uint32]bool{}
	for _, t := range srv.tables {
		entry, listed := srv.listed[t.oid]
		// Keep an entry with a column list or row filter, which the connector could not restore. Dropping an entry also
		// does not help if the whole schema is published.
		if !listed || !r.captures(t.id) || entry.hasColumns || entry.hasFilter || srv.schemas[t.id.Namespace] != 0 {
			continue
		}
		if remedies, _ := r.remedies(p, t); remedies == "" {
			r.wasWritable[t.oid] = true
		} else if srv.sendsInserts || r.wasWritable[t.oid] {
			// Without these conditions, the table may be an insert-only table that never had an identity. Dropping it
			// would stop the capture of its inserts.
			tables[t.oid] = true
		}
	}
	return tables
}

// findCapturedPartitions notes the partitions whose changes are captured under the name of an ancestor, and
// that have no replica identity. replica.identity.autoset.values applies to them although the filters omit them.
func (r *review) findCapturedPartitions() {
	r.underCapturedRoot = map[uint32]bool{}
	if len(r.identities) == 0 {
		return
	}
	p := r.server.published()
	for _, t := range r.server.tables {
		isCaptured := func(ancestor tableInfo) bool { return r.captures(ancestor.id) }
		r.underCapturedRoot[t.oid] = t.partition && !t.identified && slices.ContainsFunc(p.ancestors(t), isCaptured)
	}
}

// newIdentity returns the entry of replica.identity.autoset.values that changes a table, if any.
func (r *review) newIdentity(t tableInfo) (rule identityRule, changes bool) {
	for _, rule := range r.identities {
		if (r.captures(t.id) || r.underCapturedRoot[t.oid]) && rule.tables.Match(t.id.String()) {
			return rule, rule.code != t.identity || rule.code == "i" && rule.index != t.index
		}
	}
	return identityRule{}, false
}

// identity plans replica.identity.autoset.values, and reports the published tables whose UPDATE and
// DELETE fail.
func (r *review) identity(p *publication) {
	before := r.server.published()
	var first []string // before the tables are published
	for _, t := range r.server.tables {
		rule, changes := r.newIdentity(t)
		added := p.covers(t) && !before.covers(t)
		isBroken := before.covers(t) && r.obstacleOf(t, t.identified, t.identityGenerated) != noObstacle
		// A running task alters only a table that it is about to publish, or whose failing writes the change would fix.
		changes = changes && (added || !r.running || isBroken && r.obstacle(t) == noObstacle)
		if changes {
			first = append(first, "ALTER TABLE "+quoteTable(t.id)+" REPLICA IDENTITY "+rule.clause+";")
		}
		if !t.partitioned && (added || changes) {
			r.affected = append(r.affected, t)
		}
	}
	r.setup = append(first, r.setup...)
	r.perTable(true, "publication.name", "the stream lacks the keys of rows that are deleted from partitioned "+
		"tables; add a primary key, or run", func(t tableInfo) string {
		remedies, _ := r.remedies(p, t)
		isReported := remedies != "" && !r.server.publication // by createPublication
		return when(p.covers(t) && !isReported && !r.Skips(cdc.Delete), r.rootRemedy(p, t))
	})
	if !r.server.publication { // createPublication has reported them
		return
	}
	harmed := r.tableNames(func(t tableInfo) bool {
		return r.breaks(p, t) && r.obstacleOf(t, t.identified, t.identityGenerated) == noObstacle
	})
	if harmed != "" {
		r.fail("replica.identity.autoset.values",
			"this replica identity would make UPDATE and DELETE fail on %s; choose another one", harmed)
		return
	}
	const message = "PostgreSQL rejects UPDATE and DELETE on published tables without a replica identity " +
		"that it can send; add a primary key that is not deferrable, or run"
	r.perTable(true, "publication.name", message, func(t tableInfo) string {
		statement, _ := r.remedy(t)
		return when(r.breaks(p, t), statement)
	})
}

// setUp runs a review's statements in one transaction. It is rolled back if the server would then
// reject writes that it accepts now, for example because of another publication's column list.
func (t *task) setUp(ctx context.Context, r *review) error {
	if r.setup == nil {
		return nil
	}
	t.env.Log.Info("changing the publication or replica identities", "statements", strings.Join(r.setup, " "))
	return t.with(ctx, func(conn *pgx.Conn) error {
		return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			// Test the tables first, so that writes that already fail are not blamed on these statements.
			before, err := rejectedWrites(ctx, tx, r.affected)
			if err != nil {
				return err
			}
			for _, statement := range r.setup {
				if err := t.runSetup(ctx, tx, statement); err != nil {
					return err
				}
			}
			writable := slices.DeleteFunc(slices.Clone(r.affected), func(t tableInfo) bool {
				return before[t.oid] != nil
			})
			after, err := rejectedWrites(ctx, tx, writable)
			for _, table := range writable {
				if cause := after[table.oid]; cause != nil {
					return fmt.Errorf("%w, because UPDATE or DELETE on %s would then fail: %w; correct its "+
						"replica identity or the publications that have it, so that this can run: %.500s",
						errWouldBreakWrites, table.id, cause, strings.Join(r.setup, " "))
				}
			}
			return err
		})
	})
}

func (t *task) runSetup(ctx context.Context, tx pgx.Tx, statement string) error {
	// While a statement waits for a table's lock, the table's other users wait behind it.
	// The commit must not wait for a synchronous standby, which may be this task's own stream.
	const settings = "SET LOCAL lock_timeout = %d; SET LOCAL synchronous_commit = local; "
	_, err := tx.Exec(ctx, fmt.Sprintf(settings, t.cfg.Int("snapshot.lock.timeout.ms"))+statement)
	switch {
	case sqlState(err) == insufficientPrivilege:
		return fmt.Errorf("%w; run as a superuser or as the owner: %s", err, statement)
	case sqlState(err) == lockNotAvailable:
		return fmt.Errorf(
			"%w; end the transactions that use the table, or raise snapshot.lock.timeout.ms, so that this can run: %.200s",
			err, statement)
	case err != nil:
		return fmt.Errorf("%.200s: %w", statement, err)
	}
	return nil
}

// rejectedWrites returns the server's reason for each table on which a publication prevents UPDATE
// or DELETE. EXPLAIN makes that check without writing. A table that cannot be tested, because it is
// locked or the role may not write to it, is left to the prediction.
func rejectedWrites(ctx context.Context, tx pgx.Tx, tables []tableInfo) (map[uint32]error, error) {
	rejected := map[uint32]error{}
	for _, t := range tables {
		var column string
		err := tx.QueryRow(ctx, `SELECT coalesce(min(attname::text), '') FROM pg_attribute
			WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped`, t.oid).Scan(&column)
		if err != nil {
			return nil, err
		}
		name := quoteTable(t.id)
		probe := fmt.Sprintf("SAVEPOINT probe; SET LOCAL lock_timeout = %d; EXPLAIN DELETE FROM ONLY %s;",
			probeLockMillis, name)
		probe += when(column != "", " EXPLAIN UPDATE ONLY "+name+" SET "+quote(column)+" = DEFAULT")
		if _, err := tx.Exec(ctx, probe); sqlState(err) == notInPrerequisiteState ||
			sqlState(err) == invalidColumnReference {
			rejected[t.oid] = err
		}
		// Rolling back also releases the table's lock. The server's lock table has a limited size.
		if _, err := tx.Exec(ctx, "ROLLBACK TO probe; RELEASE probe"); err != nil {
			return nil, err
		}
	}
	return rejected, nil
}
