package capture

import (
	"context"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mongodb/internal/client"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// Describe implements connect.Connector.Describe. It lists the collections that a configuration would capture, with
// their topics and estimated sizes, without starting a task. Collections have no schema, so it reports only the schema
// of the record key, which always holds the _id as a string.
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

	// EachCollection omits time series collections, whose changes MongoDB does not report. With
	// ottla.skip.unfit.tables, list them with that reason, so that the user sees why they get no records.
	collections, err := r.Collections(ctx, s.scope)
	if err != nil {
		return nil, err
	}
	for _, collection := range collections {
		if reason := s.skipReason(collection); reason != "" {
			add(collection.Namespace, connect.CapturedTable{Skipped: reason})
		}
	}
	// Different collections, such as "a b" and "a_b", can map to the same topic name.
	return all, s.AssignTopics(ctx, env, ids, all)
}
