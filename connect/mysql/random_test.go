package mysql

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

const equalOutcome = "equal"

// TestSmokeRandomChanges mixes writes with DDL, a task that is behind, restarts and a failover. At the end,
// replaying each topic by key must give its table, unless the task has stopped for a cause that the
// seed has brought about. Every fourth seed runs without GTIDs.
func TestSmokeRandomChanges(t *testing.T) {
	eachServer(t, func(t *testing.T, start func(...string) *server) {
		c := newCluster(t, start)
		seeds := seed.Each(4)
		outcomes := map[string]int{}
		for _, gtids := range []bool{true, false} {
			if !gtids && !c.mariaDB {
				c.reset()
				c.primary.disableGTIDs()
				c.replica.disableGTIDs()
			}
			for _, n := range seeds {
				if gtids == (n%4 != 0) {
					t.Run(fmt.Sprint("OTTLA_SEED=", n), func(t *testing.T) { outcomes[c.play(t, n, gtids)]++ })
				}
			}
		}
		t.Logf("outcomes: %v\nactions: %v", outcomes, c.counts)
		if len(seeds) >= 20 && outcomes[equalOutcome] <= len(seeds)/2 {
			t.Errorf("only %d of %d seeds end with equal topics", outcomes[equalOutcome], len(seeds))
		}
	})
}

// The offset's GTID set lacks a transaction that has been emitted in part, and so does the replica.
func TestFailoverLosesAnOpenTransaction(t *testing.T) {
	eachServer(t, func(t *testing.T, start func(...string) *server) {
		c := newCluster(t, start)
		c.reset()
		d := &database{T: t, server: c.primary.server, name: "shop"}
		d.config = d.server.config(c.bootstrap, "p", map[string]string{"include.schema.changes": "false"})
		d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
		d.expect("t r [1] last")
		c.replicate(t, c.logEnd())
		d.exec("INSERT INTO t VALUES (2), (3)")
		d.expect("t c [2]")
		d.config["database.port"] = c.replica.Port
		must(c.replica.db.Exec("INSERT INTO t VALUES (4)"))
		d.expectFailure("a lagging replica")
	})
}

// member is a server with one session.
type member struct {
	*server
	db *sql.DB
}

func newMember(t *testing.T, m *server) *member {
	db := must(sql.Open("mysql", m.DSN("")))
	db.SetMaxOpenConns(1)
	t.Cleanup(func() { db.Close() })
	return &member{m, db}
}

// cluster is the servers that all seeds use.
type cluster struct {
	mariaDB          bool
	primary, replica *member
	bootstrap        string
	counts           map[string]int
}

func newCluster(t *testing.T, start func(...string) *server) *cluster {
	fast := []string{"--innodb-flush-method=nosync", "--innodb-doublewrite=0"}
	primary := newMember(t, start(append(fast, "--server-id=1")...))
	return &cluster{
		mariaDB:   primary.mariaDB,
		primary:   primary,
		replica:   newMember(t, start(append(fast, "--server-id=2")...)),
		bootstrap: ottlatest.NewCluster(t).Bootstrap()[0],
		counts:    map[string]int{},
	}
}

// spelling returns the statement for the kind of server.
func (c *cluster) spelling(mysql, mariaDB string) string {
	if c.mariaDB {
		return mariaDB
	}
	return mysql
}

// reset leaves both servers without data and binary logs.
func (c *cluster) reset() {
	for _, m := range []*member{c.primary, c.replica} {
		for _, id := range column(
			m.db, "SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'",
		) {
			_, _ = m.db.Exec("KILL " + id) // it may have ended
		}
		must(m.db.Exec("DROP DATABASE IF EXISTS shop; CREATE DATABASE shop; USE shop"))
		must(m.db.Exec(c.spelling("RESET BINARY LOGS AND GTIDS", "RESET MASTER; SET GLOBAL gtid_slave_pos = ''")))
	}
}

// logEnd returns the position after the primary's last transaction.
func (c *cluster) logEnd() string {
	return queryRows(c.primary.db, c.spelling("SHOW BINARY LOG STATUS", "SHOW MASTER STATUS"))[0][1]
}

// replicate has the replica apply the primary's log up to a position, and then detaches it.
func (c *cluster) replicate(t *testing.T, end string) {
	words := strings.NewReplacer()
	if c.mariaDB {
		words = strings.NewReplacer("REPLICATION SOURCE", "MASTER", "SOURCE_SSL = 1", "MASTER_USE_GTID = no",
			"SOURCE_", "MASTER_")
	}
	db := c.replica.db
	must(db.Exec(words.Replace(fmt.Sprintf("CHANGE REPLICATION SOURCE TO SOURCE_HOST = '%s', SOURCE_PORT = %s, "+
		"SOURCE_USER = '%s', SOURCE_PASSWORD = '%s', SOURCE_SSL = 1, SOURCE_LOG_FILE = 'binlog.000001', SOURCE_LOG_POS = 4; "+
		"START REPLICA UNTIL SOURCE_LOG_FILE = 'binlog.000001', SOURCE_LOG_POS = %s",
		c.primary.Host, c.primary.Port, testbed.MySQLUser, testbed.Password, end))))
	// This returns at once if the replica has stopped at the position, so only its status tells.
	must(db.Exec(words.Replace("DO SOURCE_POS_WAIT('binlog.000001', " + end + ", 60)")))
	const executedPosition = 21
	if status := queryRows(db, "SHOW REPLICA STATUS")[0]; status[executedPosition] != end {
		t.Fatalf("the replica has not reached %s: %q", end, status)
	}
	must(db.Exec("STOP REPLICA; RESET REPLICA ALL"))
}

// scenario is the run of one seed. It is the task's worker, and replays the records that it gets.
type scenario struct {
	*workload
	*cluster
	database *database

	topics  map[string]map[string]map[string]string // rows by table and key
	offset  []byte                                  // of the last record
	durable []byte                                  // the offset that survives a crash
	marker  int32                                   // the last row that was written to the table zmarker
	marked  bool                                    // the task has emitted it
	budget  int                                     // the records after which the task is stopped
	busy    bool                                    // rows change while the task runs
	stop    context.CancelFunc
}

// play runs a seed and returns how it ended.
func (c *cluster) play(t *testing.T, n uint64, gtids bool) string {
	c.reset()
	r := rand.New(rand.NewPCG(n, 0))
	strict := r.IntN(16) == 0
	s := &scenario{
		workload: &workload{Rand: r, db: c.primary.db, mariaDB: c.mariaDB, counts: c.counts},
		cluster:  c,
		topics:   map[string]map[string]map[string]string{},
	}
	s.database = &database{T: t, server: c.primary.server}
	s.database.config = c.primary.config(c.bootstrap, fmt.Sprint("seed", n), map[string]string{
		"table.include.list":                                `shop.t\d+,shop.zmarker`,
		"database.ssl.mode":                                 c.spelling("disabled", "disable"),
		"include.schema.changes":                            "false",
		"ottla.repair.mode":                                 "auto",
		"gtid.ignore.on.recovery":                           fmt.Sprint(!gtids && c.mariaDB), // MariaDB always has them
		historyPrefix + "store.only.captured.databases.ddl": "true",
	})
	if strict {
		s.database.config[divergenceProperty] = "fail"
		s.causes = append(s.causes, divergenceProperty+" is fail")
	}
	defer func() {
		if t.Failed() {
			t.Log(strings.Join(s.trace, "\n"))
		}
	}()
	err := s.act(gtids)
	if err == nil {
		s.compare()
		return equalOutcome
	}
	for _, cause := range s.causes {
		if strings.Contains(err.Error(), cause) {
			return "stopped: " + cause
		}
	}
	t.Fatalf("the task stopped with %q, and the seed accounts only for %q", err, s.causes)
	return ""
}

// act runs the steps of a seed, until the task fails or has caught up with the last.
func (s *scenario) act(gtids bool) error {
	const steps = 24
	s.try("create", "CREATE TABLE zmarker (id int PRIMARY KEY)")
	s.create("t0")
	s.write()
	failoverAt := s.IntN(2 * steps)
	divergeAt := s.IntN(steps)
	lags := s.IntN(2) == 0
	var ends []string // of the primary's log, before each step
	for step := range steps {
		if step <= failoverAt {
			ends = append(ends, s.logEnd())
		}
		switch choice := s.IntN(10); {
		case step == failoverAt && lags:
			s.failOver(ends[max(0, step-1-s.IntN(5))], "lagging failover", "lagging replica", gtids)
		case step == failoverAt:
			s.failOver(ends[step], "failover", "", gtids)
		case step == divergeAt && step > 0:
			s.diverge()
		case step == 0 || choice < 2:
			if err := s.run(pick(s.Rand, 1, 2, 5, 10, 20, math.MaxInt), s.IntN(2) == 0); err != nil {
				return err
			}
			// Only the offset shows what a lagging replica lacks, so it must cover all records then.
			if s.IntN(3) == 0 && !(lags && step < failoverAt) {
				s.note("crash")
				s.offset = s.durable
			}
		case choice < 5:
			s.migrate()
		default:
			s.write()
		}
	}
	return s.run(math.MaxInt, false)
}

func (s *scenario) note(action string) {
	s.trace = append(s.trace, "-- "+action)
	s.workload.counts[action]++
}

func (s *scenario) failOver(end, action, cause string, gtids bool) {
	s.note(action)
	s.replicate(s.database.T, end)
	s.db = s.replica.db
	s.database.config["database.port"] = s.replica.Port
	if !gtids {
		s.causes = append(s.causes, "without GTIDs")
	} else if cause != "" {
		s.causes = append(s.causes, cause)
	}
}

// run runs the task until it has emitted this many records or has caught up.
func (s *scenario) run(budget int, busy bool) error {
	s.note("start")
	s.marker++
	s.try("write", "INSERT zmarker VALUES (%d)", s.marker)
	s.marked = false
	s.budget = budget
	s.busy = busy
	s.durable = s.offset
	ctx, cancel := context.WithTimeout(s.database.Context(), testbed.Timeout)
	defer cancel()
	s.stop = cancel
	env := s.database.env()
	env.Log = slog.New(slog.DiscardHandler)
	err := run(ctx, env, s)
	s.trace = append(s.trace, fmt.Sprintf("-- ended at %s: %v", s.offset, err))
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

func (s *scenario) Offset(_ context.Context, _ connect.SourcePartition, v any) (bool, error) {
	if s.offset == nil {
		return false, nil
	}
	return true, json.Unmarshal(s.offset, v)
}

func (s *scenario) Emit(_ context.Context, r *connect.SourceRecord) error {
	if s.budget <= 0 {
		return context.Canceled
	}
	s.replay(r)
	if s.busy && s.IntN(8) == 0 {
		s.write()
	}
	s.Advance(r.Position)
	s.budget--
	if s.budget <= 0 {
		s.stop()
	}
	return nil
}

func (s *scenario) Advance(p connect.Position) {
	if s.budget <= 0 {
		return
	}
	s.offset = must(json.Marshal(p.Offset))
	if s.IntN(4) == 0 {
		s.durable = s.offset
	}
	if o := p.Offset.(*offset); s.marked && !o.snapshot && !o.requests.Active() && !isRepairing(o) {
		s.budget = 0
		s.stop()
	}
}

// isRepairing reports whether a repair is under way. Without a worker, that of a table that has lost its name fails,
// because its topic can get neither deletes nor a truncate event.
func isRepairing(o *offset) bool {
	return strings.Contains(o.repairs, `"state":"waiting"`) || strings.Contains(o.repairs, `"state":"reading"`)
}

func (s *scenario) Commit(ctx context.Context) error {
	s.durable = s.offset
	return ctx.Err()
}

func (*scenario) OnCommit(func(connect.Position)) {}

func (*scenario) Reject(where string, cause error) error { return fmt.Errorf("%s: %w", where, cause) }

// replay applies a record to its topic's rows. The key is its names and values in their order.
func (s *scenario) replay(r *connect.SourceRecord) {
	table := r.Topic[strings.LastIndexByte(r.Topic, '.')+1:]
	value, _ := r.Value.(*connect.Struct)
	if s.topics[table] == nil || value != nil && value.Get("op") == "t" {
		s.topics[table] = map[string]map[string]string{}
	}
	if value != nil && value.Get("op") == "t" {
		return
	}
	key, ok := r.Key.(*connect.Struct)
	if !ok || slices.Contains(key.Values, nil) {
		s.database.Errorf("%s has the key %v", summary(*r), r.Key)
		return
	}
	keyText := fmt.Sprint(key.Values)
	for _, f := range key.Schema.Fields {
		keyText += " " + f.Name
	}
	if value == nil || value.Get("op") == "d" {
		delete(s.topics[table], keyText)
		return
	}
	after := value.Get("after").(*connect.Struct)
	row := map[string]string{}
	for i, f := range after.Schema.Fields {
		row[f.Name] = strings.TrimPrefix(fmt.Sprint(after.Values[i]), "<nil>")
	}
	s.topics[table][keyText] = row
	s.marked = s.marked || table == "zmarker" && after.Get("id") == s.marker
}

// compare checks that each topic has its table's rows. A column that a record lacks counts as NULL.
func (s *scenario) compare() {
	for _, table := range s.tables() {
		var differences []string
		columns := s.columns(table)
		rest := slices.Collect(maps.Values(s.topics[table]))
		for _, row := range queryRows(s.db, "SELECT "+strings.Join(columns, ", ")+" FROM "+table) {
			i := slices.IndexFunc(rest, func(record map[string]string) bool { return describes(record, columns, row) })
			if i < 0 {
				differences = append(differences, fmt.Sprintf("lacks the row %q of the columns %s", row, columns))
				continue
			}
			rest = slices.Delete(rest, i, i+1)
			s.workload.counts["compared rows"]++
		}
		if len(rest) > 0 {
			differences = append(differences, fmt.Sprint("has other rows: ", rest))
		}
		if differences != nil {
			s.database.Errorf("the topic of %s %s; the offset is %s", table, strings.Join(differences, ", "), s.offset)
		}
	}
}

func describes(record map[string]string, columns, row []string) bool {
	return slices.EqualFunc(columns, row, func(name, value string) bool { return record[name] == value })
}
