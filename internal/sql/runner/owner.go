package runner

import (
	"errors"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/engine/runtime"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// Owners lets a runner run each query as the principal that created it; see catalog.Sign.
type Owners interface {
	// Verify returns the owner that a valid signature of content names.
	Verify(signature string, content []byte) (httpauth.Actor, error)
	// IsDeleted reports whether the owner in a signature has been deleted, so that Verify rejects the signature.
	IsDeleted(signature string) bool
	// ClientOptions returns the seed brokers and the dialer of a client that has the rights of an owner.
	ClientOptions(owner httpauth.Actor) []kgo.Opt
}

// connections hands out the connections that the queries of one principal share. It is safe for concurrent use.
type connections struct {
	own     clients // as the runner's principal
	connect statetopic.Connect
	owners  Owners // nil if all queries use own

	mu      sync.Mutex
	byOwner map[httpauth.Actor]*ownerConnections
}

// clients have the rights of one principal.
type clients struct {
	*runtime.Shared
	direct *kgo.Client // has no cached metadata
}

func (c clients) Close() {
	c.Shared.Close()
	c.direct.Close()
}

type ownerConnections struct {
	clients
	queries int
}

// ownerOf returns the verified owner of a query, or the zero value if it runs as the runner.
func (c *connections) ownerOf(e catalog.Entry) (owner httpauth.Actor, err error) {
	switch claim := e.Ownership; {
	case c.owners == nil:
	case claim.Signature == "":
		err = errors.New("it was created by an earlier release, or while no node could sign it")
	default:
		owner, err = c.owners.Verify(claim.Signature, claim.Digest.Content())
	}
	if errors.Is(err, servicetopic.ErrOwnerDeleted) {
		return httpauth.Actor{}, fmt.Errorf("the query waits for a new owner, because %w. To continue it as your "+
			"user, run ALTER QUERY %s OWNER TO CURRENT_USER", err, syntax.Quote(e.Name))
	}
	if err != nil {
		return httpauth.Actor{}, fmt.Errorf("the query has no valid owner: %w. To continue it, put credentials in "+
			"ottla.sql.config, or leave it to another runner with ottla.sql.enable=false. To run it as your user, "+
			"drop it and create it again; it then processes its inputs from their start", err)
	}
	return owner, nil
}

// checkOwnerExists returns an error if the owner of a running query has been deleted.
func (c *connections) checkOwnerExists(e catalog.Entry) error {
	if c.owners == nil || !c.owners.IsDeleted(e.Ownership.Signature) {
		return nil
	}
	_, err := c.ownerOf(e)
	return err
}

// passTo stops a query if its entry has got another valid owner. The runner then starts the successor, which continues
// with the same state.
func (q *query) passTo(e catalog.Entry) {
	if q.runner.shared.owners == nil || e.Ownership == q.Ownership {
		return
	}
	if _, err := q.runner.shared.ownerOf(e); err == nil {
		q.successor.Store(&e)
		q.cancel(nil)
	}
}

// acquire returns the connections for a result of ownerOf. The query calls release when it has stopped.
func (c *connections) acquire(owner httpauth.Actor) (_ clients, release func(), _ error) {
	if c.owners == nil {
		return c.own, func() {}, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	held := c.byOwner[owner]
	if held == nil {
		opened, err := c.open(c.owners.ClientOptions(owner))
		if err != nil {
			return clients{}, nil, err
		}
		held = &ownerConnections{clients: opened}
		c.byOwner[owner] = held
	}
	held.queries++
	return held.clients, func() { c.release(owner) }, nil
}

func (c *connections) open(options []kgo.Opt) (clients, error) {
	direct, err := c.connect(options...)
	if err != nil {
		return clients{}, err
	}
	shared, err := c.own.As(options)
	if err != nil {
		direct.Close()
		return clients{}, err
	}
	return clients{Shared: shared, direct: direct}, nil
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
		held.Close()
	}
}
