package mysql

import (
	"context"
	"fmt"
	"strconv"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// describeCaptured is connect.Connector.Describe.
func describeCaptured(ctx context.Context, env connect.Env) (all []connect.CapturedTable, _ error) {
	s, problems := newSettings(env.Config)
	if err := connect.Errors(problems); err != nil {
		return nil, err
	}
	c, err := open(ctx, env)
	if err != nil {
		return nil, err
	}
	defer c.close()
	v, err := c.variables()
	if err != nil {
		return nil, err
	}
	tables, err := c.listTables(s.captures)
	if err != nil {
		return nil, err
	}
	nameCase, _ := strconv.Atoi(v["lower_case_table_names"]) // 0 if it is unknown
	definitions := ddl.NewCatalog(nameCase, v["character_set_server"])
	definitions.MariaDB = s.mariaDB
	var ids []cdc.TableID
	for _, listed := range tables {
		described, err := s.describeOne(c, definitions, listed.id)
		switch {
		case isMissing(err): // dropped meanwhile
			continue
		case s.SkipsUnfit && isDenied(err):
			described.Skipped = unreadable(listed.id, c.account())
		case s.SkipsUnfit && isTableError(err):
			described.Skipped = err.Error()
		case err != nil:
			return nil, fmt.Errorf("table %s: %w", listed.id, err)
		}
		described.Rows = listed.rows
		if v["binlog_row_image"] == "NOBLOB" {
			described.KeepHistory = "an update leaves out unchanged BLOB and TEXT values; " +
				"to have them sent, set binlog_row_image=FULL"
		}
		all = append(all, s.withNames(described, listed.id))
		ids = append(ids, listed.id)
	}
	if err := s.AssignTopics(ctx, env, ids, all); err != nil || !s.SkipsUnfit {
		return all, err
	}
	versioned, err := s.versionedTables(c)
	for _, id := range versioned {
		all = append(all, s.withNames(connect.CapturedTable{Skipped: "it " + versioningProblem(id)}, id))
	}
	return all, err
}

func (s *settings) withNames(d connect.CapturedTable, id cdc.TableID) connect.CapturedTable {
	d.Name = id.String()
	d.Topic = s.Topic(id.Namespace, id.Name)
	d.Database = id.Namespace
	d.Table = id.Name
	return d
}

func (s *settings) describeOne(c *conn, definitions *ddl.Catalog, id cdc.TableID) (d connect.CapturedTable, _ error) {
	create, err := c.showCreate(id)
	if err != nil {
		return d, err
	}
	create.Printed = true
	if _, failure := definitions.Apply(create); failure != nil {
		return d, cdc.TableError{Err: fmt.Errorf("cannot read its definition: %w", failure.Cause)}
	}
	definition := definitions.Table(id)
	if definition == nil {
		return d, fmt.Errorf("unexpected definition %.100q", create.SQL)
	}
	if d.Skipped = s.skipReason(id, definition); d.Skipped != "" {
		return d, nil
	}
	t, err := s.describeTable(definition, sourceSchema(s.connectorName()))
	if err != nil {
		return d, err
	}
	first, err := c.query("SELECT 1 FROM " + ddl.QuoteTable(id) + " LIMIT 1")
	d = connect.CapturedTable{Key: t.Key, Row: t.Value, Empty: len(first) == 0}
	return d, err
}
