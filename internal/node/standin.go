package node

import (
	"context"
	"errors"
	"net"
	"sync"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/sys/vfs"
)

// standInSegmentBytes is the segment size of a stand-in's log. Small segments let it release the
// memory of old records.
const standInSegmentBytes = 8 << 20

// A standIn is a copy of the metadata log in memory, with its own connections to the controllers. It
// replaces the node's metadata log while that log's disk is stalled or full. Without it the broker
// would not learn that it has lost its leaderships, and would direct clients to itself. A broker
// acts only on committed records, so its copy of them does not have to be durable.
type standIn struct {
	remote  *link.Remote
	replica *quorum.Replica
	stop    context.CancelFunc
	running sync.WaitGroup

	// reached is the offset of the copy at the previous check. The node's own log must reach it
	// before it is used again. It cannot be required to reach the present offset, which moves.
	reached model.Offset
}

// updateStandIn starts or stops the stand-in as needed, and returns the one that is now running, or
// nil. s is the previous result.
func (n *Node) updateStandIn(ctx context.Context, s *standIn) *standIn {
	switch blocked := n.metadataBlocked(); {
	case n.migration != nil: // the broker's copy is already in memory, and must not fetch as the voter
		return nil
	case s == nil && blocked:
		return n.startStandIn(ctx)
	case s == nil:
		return nil
	case !blocked && n.metadata().Image().Offset() >= s.reached:
		n.log(linkLogger).Info("the metadata log is writable again; using it", "log_dir", n.meta.Path())
		n.stopStandIn(s)
		return nil
	}
	s.reached = s.replica.Metadata().Image().Offset()
	return s
}

// metadataBlocked reports whether the node's metadata log cannot be written at present.
func (n *Node) metadataBlocked() bool {
	return n.meta.Stalled() > 0 || n.metadataLogFull()
}

// startStandIn starts a stand-in, which the broker uses once it has caught up. It returns nil if
// there is no other controller to fetch from.
func (n *Node) startStandIn(ctx context.Context) *standIn {
	cfg := n.standInRemote()
	if len(cfg.Servers) == 0 {
		return nil
	}
	log := n.log(linkLogger)
	s := &standIn{remote: link.NewRemote(cfg)}
	var err error
	s.replica, err = n.openMemoryReplica(s.remote, n.metadata().History())
	if err != nil {
		log.Error("cannot create a copy of the metadata log in memory", "error", err)
		return nil
	}
	log.Warn("the metadata log cannot be written; following the active controller in memory",
		"log_dir", n.meta.Path())
	ctx, s.stop = context.WithCancel(ctx)
	n.runStandIn(ctx, s)
	return s
}

// openMemoryReplica returns an empty copy of the metadata log in memory. It follows only a leader that has the history
// continues.
func (n *Node) openMemoryReplica(upstream quorum.Upstream, continues quorum.History) (*quorum.Replica, error) {
	return quorum.OpenReplica(quorum.ReplicaConfig{
		FS:           vfs.NewMem(),
		Dir:          "/metadata",
		Upstream:     upstream,
		Continues:    continues,
		SegmentBytes: standInSegmentBytes,
		Codecs:       n.codecs,
		Log:          n.log(linkLogger),
	})
}

// runStandIn starts the goroutines that fill the stand-in and switch the broker to it.
func (n *Node) runStandIn(ctx context.Context, s *standIn) {
	s.running.Go(func() {
		if err := s.replica.Run(ctx); errors.Is(err, quorum.ErrTwoHistories) {
			n.run(ctx, "metadata log", func(context.Context) error { return err }) // fails the node
		} else if err != nil {
			n.log(linkLogger).Error("cannot follow the metadata log in memory", "error", err)
		}
	})
	s.running.Go(func() {
		copied := s.replica.Metadata()
		if copied.Wait(ctx, n.broker.Image().Offset()) == nil {
			n.route.Use(s.remote, copied)
		}
	})
}

// standInRemote returns the configuration of a stand-in's connections.
func (n *Node) standInRemote() link.RemoteConfig {
	cfg := n.remoteConfig()
	if n.quorum == nil {
		return cfg
	}
	cfg.NodeID = model.NoNode // a voter must not also be listed as an observer
	cfg.Servers = nil
	own := ""
	for _, v := range n.quorum.Status().Voters {
		if v.ID == n.cfg.Settings.NodeID() {
			own = v.Address()
		} else {
			cfg.Servers = append(cfg.Servers, v.Address())
		}
	}
	dial := cfg.Dial
	cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr == own { // the others name this node as the leader until it has resigned
			return nil, errors.New("this node's own metadata log is unavailable")
		}
		return dial(ctx, network, addr)
	}
	return cfg
}

// stopStandIn switches the broker back to the node's own metadata log, and releases the stand-in.
func (n *Node) stopStandIn(s *standIn) {
	s.stop()
	s.running.Wait()
	n.route.Use(n.ownController(), n.metadata())
	s.remote.Close()
	_ = s.replica.Close() // the files are only in memory
}

// ownController returns the client of the active controller that belongs to the node's own metadata
// log.
func (n *Node) ownController() link.Controller {
	if n.quorum == nil {
		return n.remote
	}
	return n.active
}
