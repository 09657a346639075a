package host

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/runner"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// ownersOf makes the broker of a node sign the owners of queries, and report which of its services need owners.
func ownersOf(n local.Node) *nodeOwners {
	o := &nodeOwners{node: n, deletions: wakeup.New()}
	n.Running.WatchMetadata(o.deletions.Raise)
	operation.Handle(n.Running.Operations(), catalog.SignOperation, operation.CheckedByHandler, o.signQuery)
	operation.Handle(n.Running.Operations(), servicetopic.OwnersOperation, acl.ClusterAction, o.describeChecks)
	return o
}

// cannotRunQueries returns why the runner of a node has neither credentials nor a way to act as the queries' owners.
func cannotRunQueries(n local.Node, props Properties) error {
	if !isViaNode(&n, props) {
		return nil
	}
	return checkSuperUser(n, "persistent queries", config.OttlaSQLConfig)
}

// runQueriesAsOwners completes the config of a runner that connects as its node.
func (l Launch) runQueriesAsOwners(cfg *runner.Config, props Properties) error {
	cfg.Client = append(l.node.SelfOptions(), runnerClientID(props))
	cfg.Owners = l.owners

	err := cannotRunQueries(*l.node, props)
	l.owners.runsQueries.Store(err == nil)
	if l.demand != nil { // an offered runner stays idle instead, and the PostgreSQL listener is useful without it
		return nil
	}
	return err
}

// signQuery serves catalog.SignOperation. Once the cluster has a key, every broker signs, so that a query can be created
// while the nodes that will run it are down.
func (o *nodeOwners) signQuery(ctx context.Context, caller operation.Caller, digest catalog.Digest) (string, error) {
	who := caller.Identity()
	needsOwner := o.runsQueries.Load()
	switch {
	case !needsOwner && (who.ByToken || o.findKey() == nil):
		return "", nil
	case !caller.May(acl.Write, acl.Topic, catalog.Topic):
		return "", operation.Errorf(kerr.TopicAuthorizationFailed, "that needs Write on the topic %s", catalog.Topic)
	case who.ByToken:
		return "", operation.Errorf(kerr.DelegationTokenRequestNotAllowed,
			"the query would keep its owner's rights after the delegation token has expired; log in without a token")
	}
	return o.Sign(ctx, httpauth.Actor{Principal: who.Principal, Address: who.Address}, digest.Content())
}
