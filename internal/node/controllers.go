package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/socket"
)

// hasOtherVoters reports whether this node is a controller and controller.quorum.voters lists more
// than one.
func (n *Node) hasOtherVoters() bool {
	return n.cfg.Settings.IsController() && len(n.cfg.Settings.Voters()) > 1
}

// otherBootstrapServers returns controller.quorum.bootstrap.servers without this controller. It
// returns nil unless this node is a controller of a dynamic quorum.
func (n *Node) otherBootstrapServers() (out []string) {
	s := n.cfg.Settings
	if !s.IsController() || len(s.Voters()) > 0 {
		return nil
	}
	for _, addr := range s.BootstrapServers() {
		if !slices.ContainsFunc(n.endpoints(s.ControllerListeners()), func(ep image.Endpoint) bool {
			port := strconv.Itoa(int(ep.Port))
			everywhere := ep.Host == "" || net.ParseIP(ep.Host).IsUnspecified()
			return addr == n.asVoter(model.ZeroUUID).Address() || addr == net.JoinHostPort(ep.Host, port) ||
				everywhere &&
					slices.ContainsFunc([]string{socket.Hostname(), "localhost", "127.0.0.1"}, func(own string) bool {
						return addr == net.JoinHostPort(own, port)
					})
		}) {
			out = append(out, addr)
		}
	}
	return out
}

// asVoter returns this node's ID, directory ID and endpoint as other controllers see them.
func (n *Node) asVoter(dir model.UUID) quorum.Voter {
	v := quorum.Voter{ID: n.cfg.Settings.NodeID(), DirectoryID: dir}
	for _, s := range n.staticVoters() {
		if s.ID == v.ID { // use the endpoint from controller.quorum.voters
			s.DirectoryID = dir
			return s
		}
	}
	if eps := n.endpoints(n.cfg.Settings.AdvertisedControllers()); len(eps) > 0 {
		v.Listener = eps[0].Name
		v.Host = eps[0].Host
		v.Port = eps[0].Port
		if ip := net.ParseIP(v.Host); ip != nil && ip.IsUnspecified() {
			v.Host = "" // bound to all addresses: advertise the host name
		}
		v.Host = n.hostname(v.Host)
	}
	return v
}

// staticVoters returns the controllers of controller.quorum.voters, without directory IDs.
func (n *Node) staticVoters() []quorum.Voter {
	name := ""
	if ls := n.cfg.Settings.ControllerListeners(); len(ls) > 0 {
		name = ls[0].Name
	}
	var out []quorum.Voter
	for _, v := range n.cfg.Settings.Voters() {
		out = append(out, quorum.Voter{ID: v.ID, Listener: name, Host: v.Host, Port: uint16(v.Port)})
	}
	return out
}

// findControllers sets up the connections to the other controllers. If this node does not belong to
// a quorum yet, it determines how to get one:
//
//	controller.quorum.voters lists several  form a quorum with them (quorum.Form), which
//	                                        also determines the cluster ID; if they
//	                                        already have one without this node, join it
//	formatted with initial voters           they are the quorum; join it if this node
//	                                        is not among them
//	controller.quorum.bootstrap.servers     join their quorum
//	lists other controllers
//	otherwise                               this node is the only voter
func (n *Node) findControllers(ctx context.Context) error {
	s := n.cfg.Settings
	if !s.IsController() || n.migration != nil {
		return nil
	}
	path := n.metaDir
	n.peers = quorum.NewPeers(n.dialControllers(), n.log(quorumLogger), func(v quorum.Voter) {
		n.raftHandler.Refused(v)
	})
	n.peers.Timeouts = quorumTimeouts(s)
	has, err := quorum.HasState(n.cfg.FS, path)
	if err != nil {
		return err
	}
	if has {
		n.voters = n.staticVoters() // this node already belongs to the quorum
	}
	if n.hasOtherVoters() {
		dir, err := n.metadataDirID()
		if err != nil {
			return fmt.Errorf("%s: %w", n.metadataKey(), err)
		}
		n.raftHandler = quorum.NewPeerHandler(s.NodeID(), dir, n.clusterID)
		if err := n.serveControllers(); err != nil {
			return err
		}
		if !has {
			return n.formQuorum(ctx)
		}
	}
	if has {
		return nil
	}
	voters, err := quorum.InitialVoters(n.cfg.FS, path, n.codecs)
	if err != nil {
		return fmt.Errorf("reading the initial voters written by storage format: %w", err)
	}
	meta, err := format.PeekMeta(n.cfg.FS, path)
	in := err == nil &&
		slices.ContainsFunc(voters, func(v quorum.Voter) bool {
			return v.DirectoryID == meta.DirectoryID && v.ID == s.NodeID()
		})
	switch {
	case in:
		n.voters = voters
	case len(voters) > 0:
		n.joins = true
	case len(n.otherBootstrapServers()) > 0:
		old, err := quorum.HasLog(n.cfg.FS, path)
		n.joins = !old // a log written by Apache Kafka is adopted, not fetched again
		return err
	}
	return nil
}

// metadataDirID returns the ID of the metadata directory, and reserves one if the directory is new.
func (n *Node) metadataDirID() (model.UUID, error) {
	if n.host != nil {
		return n.meta.ID(), nil // the host has opened it
	}
	return storage.ReserveID(n.cfg.FS, n.metaDir, newIDs(n.source()))
}

// formQuorum forms a quorum with the controllers of controller.quorum.voters, or joins the one that
// they already have.
func (n *Node) formQuorum(ctx context.Context) error {
	permit := n.guard.Permit
	if n.earlierRuns.UsedDir != "" {
		permit = nil // a new quorum would be an empty cluster with the old cluster ID
	}
	voters, cluster, err := quorum.Form(ctx, n.raftHandler, n.peers, n.staticVoters(), permit)
	if err := n.guard.CheckDir(); err != nil { // the result is about a directory that the node no longer has
		return err
	}
	if errors.Is(err, quorum.ErrNoQuorum) {
		return fmt.Errorf("%w, and %w", err, n.earlierRuns.MissingLogError(n.metaDir, n.clusterID))
	}
	if errors.Is(err, quorum.ErrNotVoter) {
		n.log(nodeLogger).Warn("the quorum does not have this node's directory ID as a voter; joining it, "+
			"in the place of any previous voter with this node ID", "error", err)
		n.joins = true
		err = nil
	}
	if err != nil {
		return err
	}
	if n.clusterID != "" && n.clusterID != cluster {
		return fmt.Errorf(
			"cluster ID mismatch: log.dirs belong to cluster %s, but the other controllers belong to cluster %s",
			n.clusterID, cluster)
	}
	n.voters = voters
	n.clusterID = cluster
	return nil
}

// dropBrokerMetadata lets a broker that has got the controller role join the quorum that formQuorum has found.
func (n *Node) dropBrokerMetadata(context.Context) error {
	if !n.joins || !n.hasOtherVoters() {
		return nil
	}
	dropped, err := quorum.DropCopy(n.cfg.FS, n.metaDir)
	if dropped {
		n.log(nodeLogger).Info("this broker has become a controller; fetching the metadata log from the quorum again")
	}
	return err
}

// findActive returns the active controller's address, or "" if it is unknown or is this node.
func (n *Node) findActive() string {
	s := n.quorum.Status()
	for _, v := range s.Voters {
		if v.ID == s.Leader && v.ID != n.cfg.Settings.NodeID() {
			return v.Address()
		}
	}
	return ""
}

// leads reports whether this controller is the quorum leader.
func (n *Node) leads() bool { return n.quorum.Status().Leader == n.cfg.Settings.NodeID() }

func (n *Node) memberConfig(q *quorum.Quorum) link.MemberConfig {
	s := n.cfg.Settings
	return link.MemberConfig{
		Quorum: q, Active: n.active, Self: n.asVoter(n.meta.ID()), ClusterID: n.clusterID,
		AutoJoin: n.hasOtherVoters() || s.Bool(config.ControllerQuorumAutoJoinEnable), Log: n.log(quorumLogger),
	}
}
