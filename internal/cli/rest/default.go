package rest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/restclient"
)

// Of two nodes on one machine, the first has the default addresses. A command for the second must not use them: it
// would change the other cluster's connectors, or decode records with other schemas that have the same IDs.

// optionalClusterTimeout limits the check in a command that does not otherwise need the brokers.
const optionalClusterTimeout = 2 * time.Second

// CheckDefault locates the server. It returns a command.ErrDefaultAddress if that is at the default address, and does not
// suit the command's cluster. Any other error is that of an unavailable server.
func (c *Client) CheckDefault(ctx context.Context) error {
	if err := c.Locate(ctx); err != nil {
		return err
	}
	if c.cluster == nil || c.checked.Load() {
		return nil
	}
	owner, err := c.Peer.clusterID(ctx, c.exchange)
	status := restclient.Status(err)
	if err != nil && (status == 0 || status == http.StatusServiceUnavailable) {
		return err
	}
	if owner == "" {
		isDefinitive := err == nil || status == http.StatusNotFound || status == http.StatusForbidden
		c.checked.Store(isDefinitive)
		return nil
	}
	err = c.cluster(ctx, func(ctx context.Context, cl *kgo.Client) error { return c.Peer.suits(ctx, cl, owner) })
	switch {
	case errors.Is(err, command.ErrDefaultAddress):
		return err
	case err != nil: // only from a command that cannot work without its cluster
		// The cause is not wrapped, so that no caller replaces the message with that of a network error.
		return c.Peer.unsuitable(owner, err.Error())
	}
	c.checked.Store(true)
	return nil
}

// unsuitable returns a command.ErrDefaultAddress whose text also serves as a warning.
func (p Peer) unsuitable(owner, reason string) error {
	return admin.WithMessage(command.ErrDefaultAddress, fmt.Sprintf(
		"the %s at the default address %s belongs to cluster %s: %s\n"+
			"Select a %[1]s with %[5]s or %[6]s; a node prints its addresses when it starts",
		p.Name, p.Address, output.Escape(owner), reason, p.flag, p.variable))
}

// suits returns a command.ErrDefaultAddress if the cluster of cl must not use a server of the cluster with the ID owner,
// and another error if that is not known.
func (p Peer) suits(ctx context.Context, cl *kgo.Client, owner string) error {
	own, err := admin.Retry(ctx, func() (kadm.Metadata, error) { return kadm.NewClient(cl).BrokerMetadata(ctx) })
	if err != nil {
		return fmt.Errorf("cannot read the ID of this command's cluster: %w", err)
	}
	if own.Cluster == owner || own.Cluster == "" {
		return nil
	}
	mismatch := "this command is for cluster " + output.Escape(own.Cluster)
	if p.isShared == nil {
		return p.unsuitable(owner, mismatch)
	}
	switch isShared, err := p.isShared(ctx, cl); {
	case err != nil:
		return fmt.Errorf("%s, which may have its own %s: %w", mismatch, p.Name, err)
	case !isShared:
		return p.unsuitable(owner, mismatch+", which has its own")
	}
	return nil
}

// lacksRegistry reports whether a cluster shows neither a registry in a node, nor the topic of a separate one. The
// schemas of its records are then taken to be in the registry of another cluster.
func lacksRegistry(ctx context.Context, cl *kgo.Client) (bool, error) {
	var options admin.Options
	if deadline, limited := ctx.Deadline(); limited {
		options.Timeout = time.Until(deadline) / 2 // a silent broker must leave time for the topics
	}
	// This fails without Describe on the cluster, or if a broker is down. The topics then decide.
	if inNode, _ := admin.New(cl, options).HasService(ctx, "registry"); inNode {
		return false, nil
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
