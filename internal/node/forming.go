package node

import (
	"context"
	"slices"
	"time"

	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/node/forming"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file connects package forming to the three ways in which a node can start a new cluster:
//
//	one of several in controller.quorum.voters   formQuorum, before the controllers agree
//	the only voter                               checkOnlyVoter
//	any other quorum                             checkFirstBroker, before the first broker registers

// metadataPoll is the time between two checks of hasBrokers.
const metadataPoll = 20 * time.Millisecond

// newGuard builds the forming.Guard. It must see the metadata directory before any other step does.
func (n *Node) newGuard(context.Context) error {
	s := n.cfg.Settings
	cfg := forming.Config{
		FS:         n.cfg.FS,
		Dir:        n.metaDir,
		Membership: n.cfg.Membership,
		StoreURL:   s.Store().URL,
		IsBroker:   s.IsBroker(),
		Addresses:  n.clusterAddresses,
		Log:        n.log(nodeLogger),
	}
	if s.HasOwnStore() && !n.cfg.IgnoreBackups {
		// A broker reports the error in checkOwnStore, and a dedicated controller needs no store.
		if store, err := objstore.Open(n.cfg.FS, objstore.Location(s.Store()), n.cfg.OpenBucket); err == nil {
			cfg.Store = store
		}
	}
	n.guard = forming.New(cfg)
	return nil
}

// clusterAddresses returns the addresses of this node and of the configured voters.
func (n *Node) clusterAddresses() []string {
	s := n.cfg.Settings
	endpoints := n.endpoints(slices.Concat(s.Advertised(), s.ControllerListeners()))
	for _, v := range n.staticVoters() {
		endpoints = append(endpoints, image.Endpoint{Host: v.Host, Port: v.Port})
	}
	return forming.Addresses(endpoints, n.hostname)
}

// checkOnlyVoter fails the startup of a controller that would form a cluster by itself, unless the guard permits that.
func (n *Node) checkOnlyVoter(ctx context.Context) error {
	if !n.cfg.Settings.IsController() || n.migration != nil || n.joins || n.hasOtherVoters() || len(n.voters) > 1 {
		return nil
	}
	if has, err := quorum.HasState(n.cfg.FS, n.metaDir); has || err != nil {
		return err
	}
	if has, err := quorum.HasLog(n.cfg.FS, n.metaDir); has || err != nil { // as written by Apache Kafka
		return err
	}
	return n.guard.CheckOnlyVoter(ctx)
}

// recordMembership lets a later start with empty log directories know that the cluster exists.
func (n *Node) recordMembership(context.Context) error {
	if n.cfg.Membership == nil {
		return nil
	}
	// Without a record the node never forms a cluster by itself, so the failure does no harm.
	if err := n.cfg.Membership.Record(n.cfg.FS, n.clusterID); err != nil {
		n.log(nodeLogger).Info("cannot record that this node is part of a cluster", "error", err)
	}
	return nil
}

// checkFirstBroker fails the startup of the first broker of a new cluster, unless the guard permits that cluster.
func (n *Node) checkFirstBroker(ctx context.Context) error {
	wasUsed := func(dir *storage.LogDir) bool { return storage.WasUsed(n.cfg.FS, dir.Path()) }
	if n.migration != nil || slices.ContainsFunc(n.logDirs, wasUsed) {
		return nil
	}
	return n.guard.CheckFirstBroker(ctx, n.clusterID, func() (bool, error) { return n.hasBrokers(ctx) })
}

// hasBrokers reports whether the active controller's metadata has a broker. It waits for that controller.
func (n *Node) hasBrokers(ctx context.Context) (bool, error) {
	has := func() bool {
		for range n.metadata().Image().Brokers() {
			return true
		}
		return false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	caughtUp := make(chan struct{})
	go func() {
		defer close(caughtUp)
		retry.Every(metadataPoll).Until(ctx, func() bool {
			if has() {
				return true
			}
			end, err := n.route.Committed(ctx)
			return err == nil && n.metadata().Image().Offset() >= max(end-1, 0)
		})
	}()
	if err := n.await(ctx, caughtUp, "the cluster's metadata"); err != nil {
		return false, err
	}
	return has(), ctx.Err()
}
