package capture

import (
	"context"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mongodb/internal/client"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// Describe is connect.Connector.Describe.
func Describe(ctx context.Context, env connect.Env) (all []connect.CapturedTable, _ error) {
	s, problems := parseSettings(env.Config)
	if err := connect.Errors(problems); err != nil {
		return nil, err
	}
	c, err := client.Open(ctx, env.Host, s.connection())
	if err != nil {
		return nil, err
	}
	defer c.Close()
	r := &reader.Reader{Options: s.readerOptions(c), Env: env, Client: c}
	var ids []cdc.TableID
	add := func(name reader.Namespace, d connect.CapturedTable) {
		d.Name = name.String()
		d.Topic = s.Topic(name.Database, name.Collection)
		d.Key = cdc.Struct(s.SchemaName(d.Topic+".Key"), cdc.Required("id", connect.TypeString))
		d.Database = name.Database
		d.Table = name.Collection
		all = append(all, d)
		ids = append(ids, name.Table())
	}
	err = r.EachCollection(ctx, func(name reader.Namespace, empty bool) {
		add(name, connect.CapturedTable{Empty: empty, Rows: r.Count(ctx, name)})
	})
	if err != nil {
		return nil, err
	}
	collections, err := r.Collections(ctx, s.scope)
	if err != nil {
		return nil, err
	}
	for _, collection := range collections {
		if reason := s.skipReason(collection); reason != "" {
			add(collection.Namespace, connect.CapturedTable{Skipped: reason})
		}
	}
	return all, s.AssignTopics(ctx, env, ids, all)
}
