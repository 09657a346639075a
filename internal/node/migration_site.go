package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/node/migrator"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
)

// A Site gives `ottla migrate` the directories and credentials of a node on this machine, which may be running Apache
// Kafka, Ottla or nothing.
//
// Both programs use the same directories, but Kafka does not know Ottla's journal. If a service manager restarted Kafka
// after Ottla had run, acknowledged records could be missing. So the command fences the directories, which keeps Kafka
// from starting, before Ottla first uses them. On the way back, Release replays the journals and only then lifts the
// fence.
type Site struct {
	n    *Node
	dirs []string // the metadata directory, and then the other log directories
}

// OpenSite loads a node's credentials and finds its directories. It changes and locks nothing.
func OpenSite(ctx context.Context, cfg Config) (*Site, error) {
	n := newNode(cfg)
	s := &Site{n: n}
	for _, step := range []func(context.Context) error{n.findMetadata, s.findDirs, n.findCluster, n.loadSecurity} {
		if err := step(ctx); err != nil {
			s.Close()
			return nil, err
		}
	}
	return s, nil
}

func (s *Site) findDirs(context.Context) error {
	n := s.n
	s.dirs = []string{n.metaDir}
	for _, dir := range n.cfg.Settings.LogDirs() {
		if !slices.Contains(s.dirs, dir) {
			s.dirs = append(s.dirs, dir)
		}
	}
	for _, dir := range s.dirs {
		meta, err := format.PeekMeta(n.cfg.FS, dir)
		switch {
		case err != nil:
			return fmt.Errorf("%w; the command must run on the machine of node %d", err, n.cfg.Settings.NodeID())
		case meta.NodeID != n.cfg.Settings.NodeID():
			return fmt.Errorf("%s belongs to node %d, but node.id is %d", dir, meta.NodeID, n.cfg.Settings.NodeID())
		case meta.DirectoryID == model.ZeroUUID:
			return fmt.Errorf("%s has no directory.id; upgrade the node to Apache Kafka 3.9 or later first", dir)
		}
	}
	return nil
}

// Close releases the credentials.
func (s *Site) Close() { _ = s.n.Close(context.Background()) } // no file is open

// ClusterID returns the cluster ID in the directories.
func (s *Site) ClusterID() model.ClusterID { return s.n.clusterID }

// Dirs returns the node's directories.
func (s *Site) Dirs() []string { return s.dirs }

// Fenced reports whether Apache Kafka is kept from starting on the node.
func (s *Site) Fenced() (bool, error) {
	meta, err := format.PeekMeta(s.n.cfg.FS, s.n.metaDir)
	return meta.Fenced, err
}

// Adopted reports whether Ottla has opened one of the directories, and has not released it since.
func (s *Site) Adopted() bool {
	return slices.ContainsFunc(s.dirs, func(dir string) bool { return storage.Adopted(s.n.cfg.FS, dir) })
}

// Running reports whether a process has locked one of the directories, or has a controller listener
// open: Apache Kafka unlocks a combined node's directories while its controller still runs. The test
// takes the locks for a moment, so it must not be made while a node is starting.
func (s *Site) Running() (bool, error) {
	for _, dir := range s.dirs {
		if err := storage.InUse(s.n.cfg.FS, dir); err != nil {
			if errors.Is(err, storage.ErrLocked) {
				return true, nil
			}
			return false, err
		}
	}
	for _, l := range s.n.cfg.Settings.ControllerListeners() {
		socket, err := s.n.cfg.Network.Listen(l.Address())
		if isAddressInUse(err) {
			return true, nil
		}
		if err == nil {
			socket.Close()
		}
	}
	return false, nil
}

// SetFence keeps Apache Kafka from starting on the node, or lets it start again. Once Ottla has run on the directories,
// only Release may lift the fence.
func (s *Site) SetFence(fenced bool) error {
	// Kafka cannot start without the metadata directory. Fence it first and unfence it last, so that an interrupted
	// call leaves Kafka locked out.
	dirs := slices.Clone(s.dirs)
	if !fenced {
		slices.Reverse(dirs)
	}
	for _, dir := range dirs {
		if err := storage.SetFence(s.n.cfg.FS, dir, fenced, time.Now()); err != nil {
			return err
		}
	}
	return nil
}

// Obstacles returns the reasons why Ottla could not run on the directories that Apache Kafka uses.
func (s *Site) Obstacles() (found []error) {
	n := s.n
	for _, dir := range s.dirs {
		if err := storage.CheckMessageFormats(n.cfg.FS, dir); err != nil {
			found = append(found, err)
		}
	}
	// Kafka does not use Ottla's HTTP port, so another program may have taken it.
	if addr := n.cfg.Settings.String(config.OttlaHTTPListener); addr != "" {
		if socket, err := n.cfg.Network.Listen(addr); err != nil {
			found = append(found, bindError(string(config.OttlaHTTPListener), addr, err))
		} else {
			socket.Close()
		}
	}
	log, err := quorum.ReadKafkaLog(n.cfg.FS, n.metaDir, n.codecs)
	if err != nil {
		return append(found, err)
	}
	if err := cmp.Or(n.cfg.Settings.CheckOpenings(), checkACLs(n.cfg.Settings, log.Image)); err != nil {
		found = append(found, err)
	}
	if n.cfg.Settings.IsController() {
		if _, err := n.metadataFiles().CheckKafkaVoters(); err != nil {
			found = append(found, err)
		}
	}
	if _, err := n.cfg.Settings.Dynamic(log.Image.BrokerConfigs(n.cfg.Settings.NodeID())); err != nil {
		found = append(found, fmt.Errorf("dynamic broker configs: %w", err))
	}
	return found
}

// TryPeers makes the trial connections of migrator.TryPeers, with the credentials that this node would use.
func (s *Site) TryPeers(ctx context.Context, voters []migrate.Voter) ([]*migrator.PeerError, error) {
	n := s.n
	log, err := quorum.ReadKafkaLog(n.cfg.FS, n.metaDir, n.codecs)
	if err != nil {
		return nil, err
	}
	if n.cfg.Settings.IsBroker() {
		// Dynamic configs may have replaced a keystore or a password. Obstacles reports the invalid ones.
		current, _ := n.cfg.Settings.Dynamic(log.Image.BrokerConfigs(n.cfg.Settings.NodeID()))
		n.security.Reconfigure(current)
	}
	return migrator.TryPeers(ctx, n.cfg.Settings, log.Image, voters, n.trialDial), ctx.Err()
}

// Topics returns the topics in the node's copy of the metadata log. Unlike a Metadata response, the list is not
// filtered by ACLs.
func (s *Site) Topics() (names []string, _ error) {
	log, err := quorum.ReadKafkaLog(s.n.cfg.FS, s.n.metaDir, s.n.codecs)
	if err != nil {
		return nil, err
	}
	for topic := range log.Image.Topics() {
		names = append(names, topic.Name)
	}
	return names, nil
}

// Controllers returns the configured addresses of the controllers.
func (s *Site) Controllers() []string { return s.n.controllers() }

// StaticVoters returns the voters of controller.quorum.voters.
func (s *Site) StaticVoters() []migrate.Voter { return migrator.Voters(s.n.staticVoters()) }

// Report returns the report of the controller at an address, or migrator.ErrKafka.
func (s *Site) Report(ctx context.Context, addr string) (migrate.Report, error) {
	return s.n.voterClient().Report(ctx, addr, "")
}

// Finish ends the migration on the controller at an address, which can then no longer return to Apache Kafka.
func (s *Site) Finish(ctx context.Context, addr string) error {
	return s.n.voterClient().Finish(ctx, addr)
}

// Release gives the directories of a stopped Ottla node back to Apache Kafka (invariant M1 of package
// migrate). If the node is a voter in Ottla's quorum, all voters first hand that quorum over, and the
// cluster has no active controller until Kafka runs on this node. With force, it does not wait for a silent
// voter to confirm that it has completed the hand-over.
func (s *Site) Release(ctx context.Context, force bool) error {
	n := s.n
	if err := s.settle(ctx, force); err != nil {
		return err
	}
	// Lock and check all directories before changing any. A service manager may try to start Ottla again at any time.
	for _, dir := range s.dirs {
		lock, err := storage.Lock(n.cfg.FS, dir)
		if err != nil {
			return err
		}
		defer lock.Close()
		if err := storage.CheckDisown(n.cfg.FS, dir); err != nil {
			return err
		}
	}
	if n.cfg.Settings.IsController() {
		if err := n.metadataFiles().Forget(); err != nil {
			return err
		}
	}
	for _, dir := range s.dirs {
		if err := storage.Disown(n.cfg.FS, dir); err != nil {
			return err
		}
	}
	return s.SetFence(false)
}

// settle opens the directories, which replays their journals into the segments. For a controller, it also runs until
// the voter is back in Kafka's quorum (the stage Following).
func (s *Site) settle(ctx context.Context, force bool) (err error) {
	n := newNode(s.n.cfg)
	defer func() { err = errors.Join(err, n.Close(context.WithoutCancel(ctx))) }()
	steps := []func(context.Context) error{n.findMetadata, n.findMigration, n.loadSecurity, n.findCluster}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	m := n.migration
	if n.cfg.Settings.IsController() && m == nil {
		return errors.New("the controller is not in a migration, or that has been finished")
	}
	if err := n.openLogDirs(ctx); err != nil {
		return err
	}
	// The journal of an offline directory has not been replayed.
	if len(n.offline) > 0 {
		return n.offline[0].Err
	}
	if m == nil {
		return nil
	}
	return m.Leave(ctx, force)
}
