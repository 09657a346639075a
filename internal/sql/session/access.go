package session

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// errNotAdministrator is the error of a user who may not change the catalog. The broker enforces the
// rule; checking it first only keeps a statement from failing halfway.
var errNotAdministrator = sqlstate.Errorf(sqlstate.InsufficientPrivilege,
	"permission denied: creating or dropping views, persistent queries and tables needs Read and Write on the topic "+
		catalog.Topic+
		". That is an administrator's right, because it decides what the runners read and write")

// access is what the user may do with a topic.
type access struct {
	exists, read, write bool
	id                  [16]byte
}

func (c *call) access(ctx context.Context, topic string) (access, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	rights, err := admin.ReadTopicRights(ctx, c.client, topic)
	switch {
	case len(rights) != 1:
		return access{}, cmp.Or(err, admin.ErrNoResult)
	case errors.Is(rights[0].Err, kerr.TopicAuthorizationFailed):
		return access{}, nil
	case errors.Is(rights[0].Err, kerr.UnknownTopicOrPartition):
		return access{read: true, write: true}, nil // as far as the broker says
	}
	return accessOf(rights[0]), nil
}

// accessOf converts the rights on a topic that exists.
func accessOf(t admin.TopicRights) access {
	return access{true, t.Allows(kmsg.ACLOperationRead), t.Allows(kmsg.ACLOperationWrite), t.ID}
}

// administer checks that the user may change the catalog, and returns its entries.
func (c *call) administer(ctx context.Context) ([]catalog.Entry, error) {
	found, err := c.catalogToChange(ctx)
	if err != nil {
		return nil, err
	}
	return found.Entries(), nil
}

// catalogToChange is administer for a caller that needs the whole catalog.
func (c *call) catalogToChange(ctx context.Context) (*catalog.Catalog, error) {
	if err := c.checkNotPaused(ctx); err != nil {
		return nil, err
	}
	switch a, err := c.access(ctx, catalog.Topic); {
	case err != nil:
		return nil, err
	case !a.read || !a.write:
		return nil, errNotAdministrator
	case !a.exists:
		c.warnIfDeleted(ctx)
		return new(catalog.Catalog), nil
	}
	return c.readCatalog(ctx)
}

// checkNotPaused rejects a change of a catalog that belongs to another cluster, before any topic is created or deleted.
func (c *call) checkNotPaused(ctx context.Context) error {
	topics := admin.TopicsOfService(catalog.Topic)
	var states standbyop.StatesResponse
	err := c.retry(ctx, func() (err error) {
		states, err = admin.StandbyStates(ctx, admin.AnyBroker(c.client), topics...)
		return err
	})
	if pause := states.Pause(topics).Err(); pause != nil {
		return sqlstate.Errorf(sqlstate.ObjectNotInPrerequisiteState, "cannot change views and tables here: %v", pause)
	}
	return err
}

// hidesTables is sql.Options.HidesTables.
func (c *call) hidesTables(ctx context.Context) (bool, error) {
	if c.foundNoTables && !c.accessIsKnown {
		allowed, err := c.access(ctx, catalog.Topic)
		if err != nil {
			return false, err
		}
		c.accessIsKnown = true
		c.tablesAreHidden = !allowed.read
	}
	return c.tablesAreHidden, nil
}

// explainUnknownName adds a hint to the error of a name that may be in a catalog which the user cannot read.
func (c *call) explainUnknownName(ctx context.Context, err error) error {
	if sqlstate.Of(err) != sqlstate.UndefinedTable {
		return err
	}
	fault, isFault := errors.AsType[*syntax.Error](err)
	if hidden, _ := c.hidesTables(ctx); hidden && isFault {
		fault.Message += " (finding a plain view or a declared table needs Read on the topic " + catalog.Topic + ")"
	}
	return err
}

// errViewTopic is the error of a user who may not create the topic of a materialized view.
func errViewTopic(topic string) error {
	return sqlstate.Errorf(sqlstate.InsufficientPrivilege, "permission denied: a materialized view needs Create and "+
		"Delete on its topic %s, and its owner also needs Write on it", topic)
}

// checkTopics checks that the user could read the inputs and write the output without a runner.
func (c *call) checkTopics(ctx context.Context, inputs []string, output string, isView bool) error {
	for i, topic := range append([]string{output}, inputs...) {
		switch a, err := c.access(ctx, topic); {
		case err != nil:
			return err
		case i == 0 && !a.write && isView:
			return errViewTopic(topic)
		case i == 0 && !a.write:
			return sqlstate.Errorf(sqlstate.InsufficientPrivilege,
				"permission denied: the query writes the topic %s, so you need Write on it", topic)
		case i > 0 && !a.read:
			return sqlstate.Errorf(sqlstate.InsufficientPrivilege,
				"permission denied: the query reads the topic %s, so you need Read on it", topic)
		}
	}
	return nil
}

// topicIDs returns the IDs of the topics that have one.
func (c *call) topicIDs(ctx context.Context, topics []string) (map[string][]byte, error) {
	ids := map[string][]byte{}
	for _, topic := range topics {
		a, err := c.access(ctx, topic)
		if err != nil {
			return nil, err
		}
		if a.id != [16]byte{} {
			ids[topic] = a.id[:]
		}
	}
	return ids, nil
}
