package sqlsuite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/pgvalue"
	"ottla.dev/ottla/internal/sql/syntax"
)

// errFault marks a failure that is no refusal: a panic or a hang.
var errFault = errors.New("fault")

// runner runs queries in Ottla.
type runner struct {
	functions function.Index
	timeout   time.Duration
	tempDir   string
}

// run returns what a client of the PostgreSQL protocol would get.
func (r runner) run(ctx context.Context, q Query, tables []*mirror) (Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	out := &output{}
	done := make(chan error, 1)
	go func() {
		defer func() {
			if cause := recover(); cause != nil {
				done <- fmt.Errorf("%w: panic: %v\n%s", errFault, cause, debug.Stack())
			}
		}()
		done <- r.execute(ctx, q, tables, out)
	}()

	select {
	case err := <-done:
		switch {
		case err != nil && ctx.Err() != nil:
			return Answer{}, fmt.Errorf("%w: no answer within %v", errFault, r.timeout)
		case err != nil && sql.StateOf(err) == sqlstate.InternalError:
			return Answer{}, fmt.Errorf("%w: %w", errFault, err)
		}
		return out.Answer, err
	case <-time.After(2 * r.timeout):
		return Answer{}, fmt.Errorf("%w: no answer within %v, and the query ignores cancellation", errFault, r.timeout)
	}
}

func (r runner) execute(ctx context.Context, q Query, tables []*mirror, out *output) error {
	if err := checkSettings(q.Settings); err != nil {
		return err
	}
	statements, err := syntax.Parse(q.Text)
	if err != nil {
		return err
	}
	if len(statements) != 1 {
		return fmt.Errorf("%w: the text was read as %d statements", errFault, len(statements))
	}
	options := r.options(q, tables)
	if options.Zone, err = value.ParseSessionZone(cmp.Or(q.Settings["timezone"], "UTC")); err != nil {
		return err
	}
	query, err := sql.Prepare(ctx, statements[0], options)
	if err != nil {
		return err
	}
	defer query.Close()
	for _, c := range query.Columns {
		t := pgvalue.TypeOf(c.Type)
		t.Zone = options.Zone
		out.types = append(out.types, t)
		out.Types = append(out.Types, t.OID)
	}
	return query.Run(ctx, out)
}

// checkSettings rejects what a connection to Ottla cannot set.
func checkSettings(settings map[string]string) error {
	if style := settings["datestyle"]; style != "" && style != "ISO, MDY" {
		return errors.New("a DateStyle other than MDY is not supported")
	}
	if settings["standard_conforming_strings"] == "off" {
		return errors.New("standard_conforming_strings cannot be off")
	}
	return nil
}

func (r runner) options(q Query, tables []*mirror) sql.Options {
	const memory = 256 << 20
	topics := source{}
	var declared []sql.Table
	for _, m := range tables {
		topics[m.table.Topic] = m.records
		declared = append(declared, m.table)
	}
	setting := func(name string) (string, bool) {
		current, ok := q.Settings[strings.ToLower(name)]
		return current, ok
	}
	return sql.Options{
		Source:    topics,
		Tables:    func(context.Context, []string) ([]sql.Table, error) { return declared, nil },
		Now:       q.Now,
		Strict:    true,
		Functions: r.functions,
		Session:   sql.Session{Typed: true, Setting: setting},
		Memory:    memory,
		TempFile:  func() (store.File, error) { return os.CreateTemp(r.tempDir, "spill") },
		Warn:      func(string) {},
	}
}

// output collects a result in the text format of the protocol.
type output struct {
	Answer
	types []pgvalue.Type
}

func (*output) Flush() error { return nil }

func (o *output) Write(changes []sql.Change) error {
	const maxRows = 1 << 21
	if len(o.Rows) > maxRows {
		return fmt.Errorf("%w: more than %d rows", errFault, maxRows)
	}
	for _, c := range changes {
		if c.Retract {
			return fmt.Errorf("%w: a query that runs once has retracted a row", errFault)
		}
		row := make([]string, len(o.types))
		for i, t := range o.types {
			row[i] = Null
			if c.Value[i].IsNull() {
				continue
			}
			text, err := pgvalue.Append(nil, c.Value[i], t, pgvalue.Text)
			if err != nil {
				return err
			}
			row[i] = string(text)
		}
		o.Rows = append(o.Rows, row)
	}
	return nil
}
