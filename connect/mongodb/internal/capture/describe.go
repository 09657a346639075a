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
	err = r.EachCollection(ctx, func(name reader.Namespace, empty bool) {
		topic := s.Topic(name.Database, name.Collection)
		key := cdc.Struct(s.SchemaName(topic+".Key"), cdc.Required("id", connect.TypeString))
		all = append(all, connect.CapturedTable{Name: name.String(), Topic: topic, Key: key, Empty: empty})
		ids = append(ids, name.Table())
	})
	if err != nil {
		return nil, err
	}
	return all, s.AssignTopics(ctx, env, ids, all)
}
