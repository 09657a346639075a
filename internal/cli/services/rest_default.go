package services

import (
	"context"
	"fmt"
	"net/http"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
)

// Of two nodes on one machine, the first has the default addresses. A command for the second must not use them: it
// would change the other cluster's connectors, or decode records with other schemas that have the same IDs.

const registryIdentityPath = "/v1/metadata/id"

// serviceIdentity is how a worker or a registry names its cluster.
type serviceIdentity struct {
	OfWorker string `json:"kafka_cluster_id"`

	ID    string `json:"id"`
	Scope struct {
		Clusters map[string]string `json:"clusters"`
	} `json:"scope"`
}

// cluster returns the ID of the service's cluster, or "". Of registries it knows only Ottla's, which repeats that ID as
// its own. Any other has been put at the address by the user, and may serve many clusters.
func (s serviceIdentity) cluster() string {
	if s.ID != "" && s.ID == s.Scope.Clusters["kafka-cluster"] {
		return s.ID
	}
	return s.OfWorker
}

// checkDefault returns a cli.ErrDefaultAddress unless the user has given the URL, or the server suits the command's
// cluster. Any other error is that of an unavailable server, with its response.
func (c *rest) checkDefault(ctx context.Context) (response, error) {
	if c.url != "" || c.cluster == nil || c.checked.Load() {
		return response{}, nil
	}
	var identity serviceIdentity
	r, err := c.exchange(ctx, http.MethodGet, c.peer.identityPath, nil, &identity)
	if r.status == 0 || r.status == http.StatusServiceUnavailable {
		return r, err
	}
	if id := identity.cluster(); id != "" {
		err := c.cluster(ctx, func(ctx context.Context, cl *kgo.Client) error { return c.peer.suits(ctx, cl, id) })
		if err != nil {
			// The cause is not wrapped, so that no caller replaces the message with that of a network error.
			return response{}, fmt.Errorf("%w: the %s at %s belongs to cluster %s: %s\n"+
				"Select a %[2]s with %[6]s or %[7]s; a node prints its addresses when it starts",
				cli.ErrDefaultAddress, c.peer.name, c.peer.address, output.Escape(id), err.Error(),
				c.peer.flag, c.peer.variable)
		}
	}
	c.checked.Store(true)
	return r, nil
}

// suits returns an error unless the cluster of cl may use a server that belongs to the cluster with the ID owner.
func (p peer) suits(ctx context.Context, cl *kgo.Client, owner string) error {
	own, err := admin.Retry(ctx, func() (kadm.Metadata, error) { return kadm.NewClient(cl).BrokerMetadata(ctx) })
	if err != nil {
		return fmt.Errorf("cannot read the ID of this command's cluster: %w", err)
	}
	if own.Cluster == owner {
		return nil
	}
	mismatch := fmt.Errorf("this command is for cluster %s", output.Escape(own.Cluster))
	if p.isShared == nil {
		return mismatch
	}
	switch isShared, err := p.isShared(ctx, cl); {
	case err != nil:
		return fmt.Errorf("%w, which may have its own: %w", mismatch, err)
	case !isShared:
		return fmt.Errorf("%w, which has its own", mismatch)
	}
	return nil
}

// lacksRegistry reports whether a cluster has neither a registry in a node, nor the topic of a separate one. The
// schemas of its records can then only be in the registry of another cluster.
func lacksRegistry(ctx context.Context, cl *kgo.Client) (bool, error) {
	inNode, err := admin.New(cl, admin.Options{}).HasService(ctx, registryKind().name)
	if inNode || err != nil {
		return false, err
	}
	topics, err := kadm.NewClient(cl).ListTopics(ctx)
	if err != nil {
		return false, err
	}
	for name := range topics {
		if admin.RoleByName(name, topics.Has) == admin.SchemasTopic {
			return false, nil
		}
	}
	return true, nil
}
