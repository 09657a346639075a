package postgres

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// omitsValuesQuery reports whether a table, or one of its partitions, has values that updates do not send.
const omitsValuesQuery = `SELECT EXISTS (SELECT FROM pg_class
	WHERE (oid = $1::oid OR oid IN (SELECT relid::oid FROM pg_partition_tree($1::oid::regclass)))
		AND relreplident <> 'f' AND reltoastrelid <> 0 AND pg_relation_size(reltoastrelid) > 0)`

// describeCaptured is connect.Connector.Describe.
func describeCaptured(ctx context.Context, env connect.Env) (all []connect.CapturedTable, _ error) {
	s, problems := newSettings(env.Config)
	if err := connect.Errors(problems); err != nil {
		return nil, err
	}
	c := &catalog{env: env}
	defer c.close(ctx)
	var tables []tableInfo
	err := c.with(ctx, func(conn *pgx.Conn) (err error) {
		tables, err = listTables(ctx, conn, s)
		return err
	})
	if err != nil {
		return nil, err
	}
	var ids []cdc.TableID
	for _, info := range tables {
		if !s.captures(info.id) {
			continue
		}
		described, err := c.describeOne(ctx, s, info)
		if err != nil {
			return nil, fmt.Errorf("table %s: %w", info.id, err)
		}
		all = append(all, described)
		ids = append(ids, info.id)
	}
	return all, s.AssignTopics(ctx, env, ids, all)
}

func (c *catalog) describeOne(ctx context.Context, s *settings, info tableInfo) (d connect.CapturedTable, _ error) {
	var definitions map[uint32]relation
	var omitsValues bool
	err := c.with(ctx, func(conn *pgx.Conn) (err error) {
		if definitions, err = describeAll(ctx, conn, []uint32{info.oid}, false); err != nil {
			return err
		}
		from := quoteTable(info.id)
		if info.inherited { // the rows of its descendants have their own topics
			from = "ONLY " + from
		}
		if err := conn.QueryRow(ctx, "SELECT NOT EXISTS (SELECT FROM "+from+")").Scan(&d.Empty); err != nil {
			return err
		}
		return conn.QueryRow(ctx, omitsValuesQuery, info.oid).Scan(&omitsValues)
	})
	if err != nil {
		return d, err
	}
	rel := definitions[info.oid]
	columns := make([]cdc.Column, len(rel.columns))
	for i, a := range rel.columns {
		typ, err := c.dataType(ctx, a.typ)
		if err != nil {
			return d, err
		}
		columns[i], _ = s.types.column(a, typ, false)
	}
	t, err := s.NewTable(info.id, columns, rel.key, sourceSchema())
	if err != nil {
		return d, err
	}
	d.Name = info.id.String()
	d.Topic = t.Topic
	d.Row = t.Value
	isNullable := func(column int) bool { return !rel.columns[column].notNull }
	keyMayBeNull := rel.sparse && s.KeyOverride(info.id, rel.columnNames()) == nil &&
		slices.ContainsFunc(t.KeyColumns, isNullable)
	if !keyMayBeNull {
		d.Key = t.Key
	}
	if omitsValues {
		d.KeepHistory = fmt.Sprintf("an update leaves out its unchanged large (TOAST) values; to have them sent, run: "+
			"ALTER TABLE %s REPLICA IDENTITY FULL;", quoteTable(info.id))
	}
	return d, nil
}
