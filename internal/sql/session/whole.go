package session

import (
	"context"
	"errors"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/changetopic"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/index"
)

// checkWhole returns an error if the topic of a table of change events lacks rows.
func (c *call) checkWhole(ctx context.Context, topic string) error {
	reader := changetopic.Reader{
		Client:        c.client,
		Timeout:       c.Timeout,
		Accept:        sql.AcceptPartial,
		ExpectsEvents: true,
		Registry:      c.options.Registry,
		Memo:          &c.origins,
	}
	err := reader.Check(ctx, topic)
	if errors.As(err, new(*change.IncompleteError)) {
		return sqlstate.Errorf(sqlstate.ObjectNotInPrerequisiteState, "%w", err)
	}
	return err
}

// lookup is index.Client.Lookup, also for a table whose topic is complete although it has lost records.
func (c *call) lookup(ctx context.Context, req sql.Request, watch index.Watch) (sql.Reader, error) {
	memory := c.options.Memory / lookupShare
	reader, err := c.lookups.Lookup(ctx, req, watch, memory)
	if !errors.Is(err, index.ErrLostRecords) {
		return reader, err
	}
	if err := c.checkWhole(ctx, req.Topic); err != nil {
		return nil, err
	}
	req.Whole = false
	return c.lookups.Lookup(ctx, req, watch, memory)
}
