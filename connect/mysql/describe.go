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
		if err != nil {
			return nil, fmt.Errorf("table %s: %w", listed.id, err)
		}
		if v["binlog_row_image"] == "NOBLOB" {
			described.KeepHistory = "an update leaves out unchanged BLOB and TEXT values; " +
				"to have them sent, set binlog_row_image=FULL"
		}
		all = append(all, described)
		ids = append(ids, listed.id)
	}
	return all, s.AssignTopics(ctx, env, ids, all)
}

func (s *settings) describeOne(c *conn, definitions *ddl.Catalog, id cdc.TableID) (d connect.CapturedTable, _ error) {
	create, err := c.showCreate(id)
	if err != nil {
		return d, err
	}
	create.Printed = true
	if _, failure := definitions.Apply(create); failure != nil {
		return d, failure.Cause
	}
	definition := definitions.Table(id)
	if definition == nil {
		return d, fmt.Errorf("unexpected definition %.100q", create.SQL)
	}
	t, err := s.describeTable(definition, sourceSchema(s.connectorName()))
	if err != nil {
		return d, err
	}
	first, err := c.query("SELECT 1 FROM " + ddl.QuoteTable(id) + " LIMIT 1")
	d = connect.CapturedTable{Name: id.String(), Topic: t.Topic, Key: t.Key, Row: t.Value, Empty: len(first) == 0}
	return d, err
}
