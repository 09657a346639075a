package runner

import (
	"errors"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/engine/runtime"
	"ottla.dev/ottla/internal/sql/catalog"
)

// Owners lets a runner run each query as the principal that created it; see catalog.Sign.
type Owners interface {
	// Verify returns the owner that a valid signature of content names.
	Verify(signature string, content []byte) (httpauth.Actor, error)
	// ClientOptions returns the seed brokers and the dialer of a client that has the rights of an owner.
	ClientOptions(owner httpauth.Actor) []kgo.Opt
}

// connections hands out the connections that the queries of one principal share. It is safe for concurrent use.
type connections struct {
	own    *runtime.Shared // as the runner's principal
	owners Owners          // nil if all queries use own

	mu      sync.Mutex
	byOwner map[httpauth.Actor]*ownerConnections
}

type ownerConnections struct {
	shared  *runtime.Shared
	queries int
}

// acquire returns the connections for a query, which calls release when it has stopped.
func (c *connections) acquire(e catalog.Entry) (_ *runtime.Shared, release func(), _ error) {
	if c.owners == nil {
		return c.own, func() {}, nil
	}
	owner, err := c.verify(e.Ownership)
	if err != nil {
		return nil, nil, fmt.Errorf("the query has no valid owner: %w. Drop it and create it again to run it as your "+
			"user, or give the runner credentials in ottla.sql.config", err)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	held := c.byOwner[owner]
	if held == nil {
		shared, err := c.own.As(c.owners.ClientOptions(owner))
		if err != nil {
			return nil, nil, err
		}
		held = &ownerConnections{shared: shared}
		c.byOwner[owner] = held
	}
	held.queries++
	return held.shared, func() { c.release(owner) }, nil
}

func (c *connections) verify(claim catalog.Ownership) (httpauth.Actor, error) {
	if claim.Signature == "" {
		return httpauth.Actor{}, errors.New("it was created by an earlier release, or before a node recorded owners")
	}
	return c.owners.Verify(claim.Signature, claim.Digest.Content())
}

func (c *connections) release(owner httpauth.Actor) {
	c.mu.Lock()
	held := c.byOwner[owner]
	held.queries--
	isLast := held.queries == 0
	if isLast {
		delete(c.byOwner, owner)
	}
	c.mu.Unlock()
	if isLast {
		held.shared.Close()
	}
}
