// Package source polls database tables or a query, with the properties, records and offsets of
// Confluent's JDBC source. Each poll of a table is one read-only transaction: it derives a layout
// from the table's current columns, then streams the rows after the table's cursor, and the rows that have committed
// late (see window.go). A task reads its tables in turn, on one goroutine.
//
// To run the main tests of this package:
//
//	go test ./connect/jdbc
//	./test full ./connect/jdbc
package source

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/jdbc/internal/database"
	"ottla.dev/ottla/internal/sys/retry"
)

// Connector returns the source without its names and documentation.
func Connector() connect.Connector {
	return connect.Connector{
		Config: properties(), Source: run, Connects: true,
		Validate: validate, Tasks: tasks, CheckOffset: checkOffset,
		PluginDefaults:  cdc.PluginDefaults(),
		EarlierDefaults: append(database.EarlierDefaults("connection."), earlierDefaults()...),
		TasksInterval:   func(cfg connect.Config) time.Duration { return cfg.Millis("table.poll.interval.ms") },
		// A record has no key, so a consumer cannot recognize its repetition.
		PrefersTransactions: true,
		// A timestamp alone does not identify a row.
		ExactlyOnce: func(cfg connect.Config) bool { return strings.HasSuffix(cfg.String("mode"), "incrementing") },
	}
}

// poller is a running task.
type poller struct {
	*settings
	env    connect.Env
	task   connect.SourceTask
	conn   *database.Conn // nil after a failure
	second *database.Conn // reads MySQL's uncommitted rows; nil until it is needed
	tables []*table
	notes  []string // the warnings of the assignment

	clockWarnings []string
}

func run(ctx context.Context, env connect.Env, task connect.SourceTask) error {
	s, problems := parse(env.Config)
	if err := connect.Errors(problems); err != nil {
		return err
	}
	p := &poller{settings: s, env: env, task: task}
	defer p.close()
	a, err := p.assignment(ctx)
	if err != nil {
		return err
	}
	p.notes = append(a.Warnings, s.target.SourceWarnings...)
	for _, id := range a.Tables {
		t := &table{settings: s, id: id}
		if err := t.loadOffset(ctx, task); err != nil {
			return err
		}
		p.tables = append(p.tables, t)
	}
	if len(p.tables) == 0 { // it needs no connection
		connect.Connected(task)
	}
	for range retry.Every(max(time.Millisecond, s.Millis("poll.interval.ms"))).Loop(ctx) {
		if err := p.round(ctx); err != nil {
			return err
		}
		p.report("", 0)
	}
	return ctx.Err()
}

// assignment returns the task's tables. A task configuration that a Java worker wrote has none of
// ours; until it is replaced, the first task reads all tables.
func (p *poller) assignment(ctx context.Context) (a assignment, err error) {
	switch text, ok := p.Original()[assignmentProperty]; {
	case p.query != "":
		return assignment{Tables: []database.TableID{{}}}, nil
	case ok:
		err = json.Unmarshal([]byte(text), &a)
		return a, err
	case p.env.Task > 0:
		return a, nil
	}
	if p.conn, err = p.target.Open(ctx, p.env, database.ReadOnly); err != nil {
		return a, err
	}
	return p.discover(ctx, p.conn)
}

func (p *poller) close() {
	closeConn(&p.conn)
	closeConn(&p.second)
}

func closeConn(conn **database.Conn) {
	if *conn != nil {
		(*conn).Close()
		*conn = nil
	}
}

// round reads each table once. A table that fails ends the task, but only after the others have
// had their turn, so that they keep flowing between restarts.
func (p *poller) round(ctx context.Context) error {
	var errs []error
	for _, t := range p.tables {
		if err := p.begin(ctx); err != nil {
			return errors.Join(append(errs, err)...)
		}
		connect.Connected(p.task)
		t.polled = time.Now()
		err := p.poll(ctx, t)
		if err == nil {
			err = p.checkUnreadRows(ctx, t)
		}
		if err == nil {
			err = p.conn.Exec(ctx, "COMMIT")
		}
		if err == nil {
			continue
		}
		p.close()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, errWindowFull) {
			continue
		}
		errs = append(errs, fmt.Errorf("%s: %w", t.label(), err))
		if _, fatal := errors.AsType[emitError](err); fatal {
			break
		}
	}
	return errors.Join(errs...)
}

// begin starts the transaction of a poll.
func (p *poller) begin(ctx context.Context) error {
	isolation := strings.ReplaceAll(strings.TrimPrefix(p.String("transaction.isolation.mode"), "DEFAULT"), "_", " ")
	return p.beginOn(ctx, &p.conn, isolation)
}

// beginOn starts a transaction, on a new connection if there is none or the server has closed the idle one.
func (p *poller) beginOn(ctx context.Context, conn **database.Conn, isolation string) (err error) {
	if *conn != nil && (*conn).BeginRead(ctx, isolation) == nil {
		return nil
	}
	closeConn(conn)
	if *conn, err = p.target.Open(ctx, p.env, database.ReadOnly); err != nil {
		return err
	}
	return (*conn).BeginRead(ctx, isolation)
}

func (p *poller) report(activity string, rows int64) {
	warnings := slices.Concat(p.notes, p.clockWarnings)
	for _, t := range p.tables {
		if t.layout != nil {
			warnings = append(warnings, t.layout.warnings...)
		}
		if t.blindness != "" {
			warnings = append(warnings, t.blindness)
		}
		if t.waits && activity == "" {
			activity = "waiting for an open transaction that may add earlier rows to " + t.label()
		}
	}
	p.env.Host.Report(connect.Progress{Activity: activity, Done: rows, Unit: "rows", Warnings: warnings})
}

// validate checks each selected table. An outage is only a warning, because the task waits for it
// to end.
func validate(ctx context.Context, env connect.Env) []connect.Problem {
	s, problems := parse(env.Config)
	if connect.Errors(problems) != nil {
		return problems
	}
	p := &poller{settings: s, env: env}
	defer p.close()
	add := func(property string, err error) []connect.Problem {
		return append(problems, connect.Problem{
			Property: property,
			Message:  err.Error(),
			Warning:  database.IsTransient(err),
		})
	}
	if err := p.begin(ctx); err != nil {
		return add("connection.url", err)
	}
	_, warnings, err := s.clock(ctx, p.conn)
	if err != nil {
		return add("connection.url", err)
	}
	for _, w := range warnings {
		problems = append(problems, connect.Problem{Property: "db.timezone", Message: w, Warning: true})
	}
	a := assignment{Tables: []database.TableID{{}}}
	property := "query"
	if s.query == "" {
		property = "table.whitelist"
		if len(s.include) > 0 {
			property = "table.include.list"
		}
		if a, err = s.discover(ctx, p.conn); err != nil {
			return add(property, err)
		}
	}
	for _, id := range a.Tables {
		if p.conn == nil {
			if err := p.begin(ctx); err != nil {
				return add("connection.url", err)
			}
		}
		t := &table{settings: s, id: id}
		if err := t.describe(ctx, p.conn); err != nil {
			problems = add(property, fmt.Errorf("%s: %w", t.label(), err))
			p.close()
		} else {
			a.Warnings = append(a.Warnings, t.layout.warnings...)
		}
	}
	for _, w := range a.Warnings {
		problems = append(problems, connect.Problem{Property: property, Message: w, Warning: true})
	}
	return problems
}
