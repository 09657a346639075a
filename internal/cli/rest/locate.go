package rest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/restclient"
)

// This file chooses the server of a command, in the order that command.Endpoint describes. Each node of a cluster has its
// own registry and worker, so there may be several URLs. The command keeps the first that responds: a request that has
// been sent to one server is never repeated at another.

// probeTimeout limits the wait for one of several servers.
const probeTimeout = 3 * time.Second

// Locate sets the connection of c, unless it has one.
func (c *Client) Locate(ctx context.Context) (err error) {
	c.locating.Lock()
	defer c.locating.Unlock()
	if c.Transport != nil {
		return nil
	}
	e := command.Endpoint{URL: c.URL}
	if c.Endpoint != nil {
		e = c.Endpoint()
	}
	c.URLs = e.NamedURLs()
	switch len(c.URLs) {
	case 0:
		return c.locateByCluster(ctx, e)
	case 1:
		c.connection, err = c.open(e, c.URLs[0])
	default:
		c.connection, err = c.firstLive(ctx, e, c.URLs, "")
	}
	return err
}

// locateByCluster uses a server that the cluster reports, or else the default address.
func (c *Client) locateByCluster(ctx context.Context, e command.Endpoint) error {
	atDefault, err := c.open(e, c.Peer.Address)
	if err != nil {
		return err
	}
	var reported admin.ServiceLocation
	if e.Locate != nil {
		reported = e.Locate(ctx, c.Peer.service)
	}
	defaultSuits := func() bool { return c.probe(ctx, &atDefault, reported.ClusterID) == nil }

	// If Confluent's registry has the default port, the node's own registry has moved aside, and has no schemas.
	prefersDefault := len(reported.URLs) == 0 || reported.Degraded && defaultSuits()
	if !prefersDefault {
		e.Trust(reported.URLs)
		c.connection, err = c.firstLive(ctx, e, reported.URLs, reported.ClusterID)
		if err == nil {
			c.URLs = reported.URLs
			return nil
		}
		// A tunnel, or the published port of a container, may lead from the default address to the node.
		if !defaultSuits() {
			return fmt.Errorf("%w\n%w", err, command.ErrReportedAddress)
		}
	}
	c.connection = atDefault
	c.cluster = e.Cluster
	c.mayRunElsewhere = reported.Denied
	return nil
}

// firstLive connects to the first server that can serve requests. If there is none, it returns the first error.
func (c *Client) firstLive(
	ctx context.Context, e command.Endpoint, urls []string, clusterID string,
) (connection, error) {
	var first error
	var unavailable connection
	for _, address := range urls {
		candidate, err := c.open(e, address)
		if err != nil {
			return connection{}, err
		}
		err = c.probe(ctx, &candidate, clusterID)
		if err == nil {
			return candidate, nil
		}
		isBusy := restclient.Status(err) == http.StatusServiceUnavailable || errors.As(err, new(timeoutError))
		if isBusy && unavailable.Transport == nil {
			unavailable = candidate
		}
		first = cmp.Or(first, err)
	}
	if unavailable.Transport != nil { // it may be starting or slow, and the request itself has more time
		return unavailable, nil
	}
	if len(urls) > 1 {
		first = fmt.Errorf("none of the %d addresses of the %s works; the first: %w", len(urls), c.Peer.Name, first)
	}
	return connection{}, first
}

// probe fails if a server is unavailable, or names another cluster than clusterID. An empty ID matches any.
func (c *Client) probe(ctx context.Context, to *connection, clusterID string) error {
	trial := &Client{connection: *to, Peer: c.Peer, Timeout: min(cmp.Or(c.Timeout, probeTimeout), probeTimeout)}
	owner, err := c.Peer.clusterID(ctx, trial.exchange)
	*to = trial.connection // it may have learned the scheme, and that the server needs a login
	switch status := restclient.Status(err); {
	case err != nil && (status == 0 || status == http.StatusServiceUnavailable):
		return err
	case owner != "" && clusterID != "" && owner != clusterID:
		return fmt.Errorf("the %s at %s belongs to another cluster; specify the right address with %s",
			c.Peer.Name, to.Base, c.Peer.flag)
	}
	return nil
}
