// Package forming decides whether nodes with empty log directories may form a new cluster.
//
// After a reboot without their data volumes, the nodes of a cluster look like nodes that have never run. A new cluster
// in their place would take writes that disappear once the volumes are mounted again. The log directories cannot show
// the difference, so a [Guard] uses two sources outside them:
//
//   - A controller from `ottla init` keeps a [Membership] record. The operator overrules the record by formatting a
//     controller with a new cluster ID.
//   - The object store may have backups of a cluster that ran at the same addresses. The operator overrules the backups
//     with `ottla restore --retire`.
//
// A Guard is consulted only for a new cluster. It never delays a node that has metadata, or that joins a quorum.
package forming

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
)

var (
	// ErrRejected starts the errors that keep a new cluster from forming until the operator has acted.
	ErrRejected = errors.New("not forming a new, empty cluster")
	// ErrDirChanged means that the metadata directory was mounted, restored or formatted while the node waited. The
	// node must repeat its startup.
	ErrDirChanged = errors.New("the metadata directory has changed during the startup")
)

const (
	// pollInterval is the time between two checks of a node that waits alone.
	pollInterval = 500 * time.Millisecond
	// warnInterval is the time between two equal warnings of a node that waits.
	warnInterval = 30 * time.Second
)

// Config holds the dependencies of a Guard.
type Config struct {
	FS  vfs.FS
	Dir string // the metadata directory
	// Membership is nil unless the node is a controller from `ottla init`.
	Membership *Membership
	// Store is the object store in the node's properties, or nil.
	Store    objstore.Store
	StoreURL string
	// IsBroker is false for a dedicated controller, which may have the URL of the store but no access to it.
	IsBroker bool
	// Addresses returns the addresses by which a predecessor is recognized; see [Addresses].
	Addresses func() []string
	Log       *slog.Logger
}

// A Guard serves one start of a node. It is not safe for concurrent use.
type Guard struct {
	cfg  Config
	meta format.Meta // of the metadata directory at the start; zero if the directory is not formatted

	membership *verdict // nil until the records have been read
	backups    verdict
	searched   time.Time // when backups was last determined

	warning string // the last one logged
	warned  time.Time
}

// A verdict is the outcome of a check for a cluster ID, which is "" if no controller is formatted.
type verdict struct {
	cluster model.ClusterID
	err     error
}

// New returns a Guard. It reads only the metadata directory.
func New(cfg Config) *Guard {
	meta, _ := format.PeekMeta(cfg.FS, cfg.Dir) // the node reports any error when it opens the directory
	return &Guard{cfg: cfg, meta: meta}
}

// CheckDir returns ErrDirChanged if the metadata directory is not the one that New has seen.
func (g *Guard) CheckDir() error {
	meta, err := format.PeekMeta(g.cfg.FS, g.cfg.Dir)
	if err == nil && meta.DirectoryID != g.meta.DirectoryID {
		return ErrDirChanged
	}
	return nil
}

// Permit implements quorum.Permit for one of several controllers. Such a controller waits instead of exiting, because
// another controller may yet return with the metadata.
func (g *Guard) Permit(ctx context.Context, cluster model.ClusterID, allEmpty bool) (bool, error) {
	err := g.checkMembership(cluster)
	if err == nil && allEmpty {
		err = g.checkBackups(ctx, cluster)
	}
	if err != nil && ctx.Err() == nil {
		g.warn(err)
	}
	return err == nil, g.CheckDir()
}

// CheckOnlyVoter returns nil if the only controller may form a cluster. It waits while the store does not respond.
func (g *Guard) CheckOnlyVoter(ctx context.Context) error {
	if err := g.checkMembership(g.meta.ClusterID); err != nil {
		return err
	}
	return g.awaitStore(ctx, g.meta.ClusterID, func() (bool, error) { return false, g.CheckDir() })
}

// CheckFirstBroker returns nil if a new broker may register. It covers the controllers that have formed a quorum without
// a check of the store, as dedicated controllers can. hasBrokers reports whether the cluster's current metadata has a
// broker, in which case the cluster is not new.
func (g *Guard) CheckFirstBroker(ctx context.Context, cluster model.ClusterID, hasBrokers func() (bool, error)) error {
	if g.cfg.Store == nil || g.isCleared() {
		return nil
	}
	err := g.awaitStore(ctx, cluster, hasBrokers)
	if !errors.Is(err, ErrRejected) {
		return err
	}
	if exists, _ := hasBrokers(); exists { // another broker has registered meanwhile, so the backup may be its own
		return nil
	}
	return fmt.Errorf("%w. The controllers have already formatted their log directories, and so has this node; "+
		"empty them before a restore", err)
}

// awaitStore repeats checkBackups until the store responds, or until isSettled returns true or an error.
func (g *Guard) awaitStore(ctx context.Context, cluster model.ClusterID, isSettled func() (bool, error)) error {
	var err error
	for range retry.Every(pollInterval).Loop(ctx) {
		if done, err := isSettled(); done || err != nil {
			return err
		}
		err = g.checkBackups(ctx, cluster)
		if err == nil || errors.Is(err, ErrRejected) {
			return err
		}
		if ctx.Err() == nil {
			g.warn(err)
		}
	}
	return err
}

func (g *Guard) checkMembership(cluster model.ClusterID) error {
	if g.cfg.Membership == nil {
		return nil
	}
	if g.membership == nil || g.membership.cluster != cluster {
		g.membership = &verdict{cluster: cluster, err: g.cfg.Membership.check(g.cfg.FS, g.cfg.Dir, cluster)}
	}
	return g.membership.err
}

// warn logs why the node waits.
func (g *Guard) warn(cause error) {
	if cause.Error() == g.warning && time.Since(g.warned) < warnInterval {
		return
	}
	g.warning = cause.Error()
	g.warned = time.Now()
	what := "waiting for the object store"
	if errors.Is(cause, ErrRejected) {
		what = "waiting for a controller that has the cluster's metadata"
	}
	g.cfg.Log.Warn(what, "cause", cause)
}
