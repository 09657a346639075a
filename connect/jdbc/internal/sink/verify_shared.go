package sink

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// If the connectors A and B write the same table, `ottla connect verify A --repair` would see the rows of B as extra,
// and delete them. So before a repair, the verification asks the worker which other connectors write its tables, and
// leaves a shared table alone. This file has both sides: findOtherWriters asks, and writeChecker answers for another
// JDBC sink.

// unknownWriters means that the other writers could not be determined. No table is then safe to repair.
type unknownWriters struct{ error }

func (v *verification) repairUnlessShared(ctx context.Context, c *verifiedTable, result *connect.Comparison) error {
	if v.otherWriters == nil {
		if err := v.findOtherWriters(ctx); err != nil {
			return unknownWriters{err}
		}
	}
	others := v.otherWriters[c]
	if len(others) == 0 {
		// The failure is reported as advice, which, unlike result.Limits, outlasts the comparison that follows the
		// repair.
		if err := v.repair(ctx, c, result); err != nil {
			result.Advice = append(result.Advice, fmt.Sprintf("the repair has failed: %v", err))
		}
		return ctx.Err()
	}
	result.Advice = append(result.Advice, fmt.Sprintf(
		"the table was not repaired, because connector %s also writes it, "+
			"and a repair would delete or overwrite its rows; let one connector read all topics of the table",
		strings.Join(others, " and connector ")))
	return nil
}

// findOtherWriters checks all tables in one call, because that may read all topics of the other connectors.
func (v *verification) findOtherWriters(ctx context.Context) error {
	// Two connectors can reach one database by different URLs, so they compare its identity instead.
	identity, err := v.target.Identity(ctx, v.env.Host, v.conn)
	if err != nil {
		return err
	}
	refs := make([]connect.TableRef, len(v.copies))
	for i, c := range v.copies {
		id, err := v.conn.Qualify(ctx, c.id)
		if err != nil {
			return err
		}
		refs[i] = connect.TableRef{Database: identity, Schema: id.Schema, Name: id.Name}
	}
	writers, err := v.worker.OtherWriters(ctx, refs)
	if err != nil {
		return err
	}
	v.otherWriters = map[*verifiedTable][]string{}
	for i, c := range v.copies {
		v.otherWriters[c] = writers[refs[i]]
	}
	return nil
}

// writeChecker returns the connect.Connector.Writes for one of the two sinks.
func writeChecker(
	parse func(connect.Config) (*settings, []connect.Problem),
) func(context.Context, connect.Env, *connect.Verification, []connect.TableRef) ([]connect.TableRef, error) {
	return func(
		ctx context.Context, env connect.Env, worker *connect.Verification, tables []connect.TableRef,
	) ([]connect.TableRef, error) {
		cfg, problems := parse(env.Config)
		if err := connect.Errors(problems); err != nil {
			return nil, err
		}
		s := newSink(cfg, env, nil)
		defer s.Close()
		return s.writtenOf(ctx, worker, tables)
	}
}

// writtenOf returns the subset of tables that the sink writes. An unreachable database is an error only if a table's
// name matches, so that a connector whose database is down does not prevent the repair of unrelated tables.
func (s *sink) writtenOf(
	ctx context.Context, worker *connect.Verification, tables []connect.TableRef,
) (written []connect.TableRef, _ error) {
	identity, unreachable := s.identify(ctx)
	candidates := slices.DeleteFunc(slices.Clone(tables), func(t connect.TableRef) bool {
		// Without a connection, any database of the same dialect may be this sink's.
		if unreachable != nil {
			return !strings.HasPrefix(t.Database, s.target.Dialect.IdentityPrefix())
		}
		return t.Database != identity
	})
	if len(candidates) == 0 {
		return nil, nil
	}
	own, err := s.ownTables(ctx, worker)
	if err != nil {
		return nil, err
	}
	for _, id := range own {
		// SQLite ignores the case of a name, and MySQL does so with lower_case_table_names.
		same := func(a, b string) bool {
			return a == b || (s.target.Dialect != database.Postgres && strings.EqualFold(a, b))
		}
		for _, t := range candidates {
			if !same(t.Name, id.Name) {
				continue
			}
			if unreachable != nil {
				return nil, unreachable
			}
			// A name without a schema depends on the connection's default schema, which only the database knows.
			if id, err = s.conn.Qualify(ctx, id); err != nil {
				return nil, err
			}
			if same(t.Schema, id.Schema) && !slices.Contains(written, t) {
				written = append(written, t)
			}
		}
	}
	return written, nil
}

func (s *sink) identify(ctx context.Context) (_ string, err error) {
	if s.conn, err = s.target.Open(ctx, s.env, database.ReadOnly); err != nil {
		return "", err
	}
	return s.target.Identity(ctx, s.env.Host, s.conn)
}

// ownTables returns the tables that the sink's topics name. It skips a record without a valid name, which the sink
// cannot have written.
func (s *sink) ownTables(ctx context.Context, worker *connect.Verification) ([]database.TableID, error) {
	own := map[database.TableID]bool{}
	add := func(format, topic string) {
		if id, err := s.tableID(format, topic); err == nil {
			own[id] = true
		}
	}
	if !strings.Contains(s.tableFormat, "${source.") {
		topics, err := worker.RoutedTopics(ctx)
		for _, topic := range topics {
			add(s.tableFormat, topic)
		}
		return slices.Collect(maps.Keys(own)), err
	}

	// The names depend on the source blocks of the events, so all records must be read.
	ranges, err := worker.Partitions(ctx, worker.Topics...)
	if err != nil {
		return nil, err
	}
	addRecord := func(r *connect.SinkRecord) {
		e, ok, err := s.event(r)
		if !ok || err != nil || r.Value == nil {
			return
		}
		if format, err := expandSource(s.tableFormat, e.source); err == nil {
			add(format, r.Topic)
		}
	}
	for _, offsets := range ranges {
		_, err := worker.Read(ctx, offsets, func(r *connect.SinkRecord) error {
			addRecord(r)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return slices.Collect(maps.Keys(own)), nil
}
