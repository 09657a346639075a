package forming

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/tier/point"
)

// Several clusters may share an object store, so backups alone do not show that a new cluster takes the place of a lost
// one. This file looks for a predecessor: a history (package history) that the operator has not retired, and whose newest
// backup has the new cluster's ID or one of its addresses.
//
// A file:// store that is not mounted looks like a store that is yet to be created, and so has no predecessor.

const (
	// searchInterval is the time between two searches of a node that waits.
	searchInterval = 5 * time.Second
	// controllerSearchTimeout limits the search of a dedicated controller.
	controllerSearchTimeout = 10 * time.Second
)

// isCleared reports whether a search has found no predecessor.
func (g *Guard) isCleared() bool { return !g.searched.IsZero() && g.backups.err == nil }

// checkBackups returns an error if the store has a predecessor's backups, or cannot be read.
func (g *Guard) checkBackups(ctx context.Context, cluster model.ClusterID) error {
	if g.cfg.Store == nil {
		return nil
	}
	isCurrent := g.isCleared() || !g.searched.IsZero() && time.Since(g.searched) < searchInterval
	if !isCurrent || g.backups.cluster != cluster {
		g.backups = verdict{cluster: cluster, err: g.search(ctx, cluster)}
		g.searched = time.Now()
	}
	return g.backups.err
}

func (g *Guard) search(ctx context.Context, cluster model.ClusterID) error {
	if !g.cfg.IsBroker {
		limited, cancel := context.WithTimeout(ctx, controllerSearchTimeout)
		defer cancel()
		ctx = limited
	}
	slow := time.AfterFunc(searchInterval, func() {
		g.cfg.Log.Warn("waiting for the object store, which may have backups of an earlier cluster",
			"url", g.cfg.StoreURL)
	})
	defer slow.Stop()
	found, err := predecessors(ctx, g.cfg.Store, cluster, g.cfg.Addresses())
	switch {
	case len(found) > 0:
		return g.reject(found)
	case err != nil && g.cfg.IsBroker: // a dedicated controller leaves the search to CheckFirstBroker
		return fmt.Errorf("a new cluster first checks that %s has no backups of an earlier cluster at its addresses; "+
			"repair the store, or remove ottla.tier.url for the first start: %w", g.cfg.StoreURL, err)
	}
	return nil
}

// reject returns the error for the newest backups of the predecessors.
func (g *Guard) reject(found []*point.Point) error {
	restore := "ottla restore " + human.ShellWord(g.cfg.StoreURL) + " --config FILE"
	var retire []string
	for _, p := range found {
		retire = append(retire, fmt.Sprintf("`%s --retire %s --execute`", restore, p.History.ID))
	}
	last := slices.MaxFunc(found, func(a, b *point.Point) int { return a.Time.Compare(b.Time) })
	return fmt.Errorf("%w: %s has no metadata, but %s has backups of cluster %s, which had the same address or ID, "+
		"and %s at %s. If the disk is not mounted, mount it. To get the data of the backups, run `%s` on each node. "+
		"To start without the data, run %s, or choose another ottla.tier.url",
		ErrRejected, g.cfg.Dir, g.cfg.StoreURL, last.Cluster, human.Count(last.Topics, "topic", "topics"),
		last.Time.UTC().Format(time.RFC3339), restore, strings.Join(retire, " and "))
}

// predecessors returns the newest backup of each predecessor.
func predecessors(
	ctx context.Context, store objstore.Store, cluster model.ClusterID, addresses []string,
) (found []*point.Point, _ error) {
	clusters, err := point.Clusters(ctx, store)
	if _, lacksBucket := errors.AsType[objstore.MissingBucketError](err); lacksBucket ||
		errors.Is(err, objstore.ErrNoDirectory) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, other := range clusters {
		newest, err := point.Unretired(ctx, store, other)
		if err != nil {
			return nil, err
		}
		for _, p := range newest {
			had, err := addressesIn(ctx, store, p)
			if err != nil {
				return nil, err
			}
			isShared := func(address string) bool { return slices.Contains(addresses, address) }
			if other == cluster || slices.ContainsFunc(had, isShared) {
				found = append(found, p)
			}
		}
	}
	return found, nil
}

// addressesIn returns the addresses of the nodes in a backup. It returns none if the backup's metadata is lost, because
// the damaged backup of one cluster must not keep all others from forming.
func addressesIn(ctx context.Context, store objstore.Store, p *point.Point) (addresses []string, _ error) {
	reader, err := point.NewReader(store, p, "")
	if err != nil {
		return nil, err
	}
	img, err := reader.Image(ctx, false)
	if _, isDamaged := errors.AsType[*point.DamageError](err); isDamaged {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var endpoints []image.Endpoint
	for b := range img.Brokers() {
		endpoints = append(endpoints, b.Endpoints...)
	}
	for c := range img.Controllers() {
		endpoints = append(endpoints, c.Endpoints...)
	}
	for _, e := range endpoints {
		addresses = append(addresses, strings.ToLower(e.Address()))
	}
	return addresses, nil
}

// Addresses returns the addresses that identify a node's cluster, from the endpoints in the node's properties. hostname
// completes an endpoint without a host. Nodes on different machines have the same loopback addresses, so these count
// only if the properties name no other host.
func Addresses(endpoints []image.Endpoint, hostname func(string) string) []string {
	var loopback, others []string
	namesHost := false
	for _, e := range endpoints {
		isStated := e.Host != ""
		e.Host = strings.ToLower(hostname(e.Host))
		switch ip, _ := netip.ParseAddr(e.Host); {
		case ip.IsUnspecified():
		case ip.IsLoopback(), e.Host == "localhost":
			loopback = append(loopback, e.Address())
		default:
			others = append(others, e.Address())
			namesHost = namesHost || isStated
		}
	}
	if namesHost {
		return others
	}
	return append(others, loopback...)
}
