package node

import (
	"context"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/node/migrator"
)

// findMigration creates the migrator if the node's controller is in a migration from Apache Kafka. It changes no file.
func (n *Node) findMigration(context.Context) (err error) {
	if !n.cfg.Settings.IsController() {
		return nil
	}
	n.migration, n.migrated, err = migrator.Find(migrator.Config{
		Files:     n.metadataFiles(),
		NewRand:   n.source,
		Log:       n.log(quorumLogger),
		Identity:  n.identity,
		Client:    n.voterClient,
		OpenGuest: n.openGuest,
	})
	return err
}

// metadataFiles must be called after findMetadata has located the directory.
func (n *Node) metadataFiles() migrator.Files {
	return migrator.Files{FS: n.cfg.FS, Dir: n.metaDir, Codecs: n.codecs, StaticVoters: n.staticVoters()}
}

func (n *Node) identity() migrator.Identity {
	return migrator.Identity{Cluster: n.clusterID, Node: n.cfg.Settings.NodeID(), Directory: n.meta.ID()}
}

func (n *Node) voterClient() migrator.Client {
	return migrator.Client{Dial: n.dialControllers(), ClusterID: n.clusterID}
}

// startMigration is the host's replacement for startQuorum.
func (n *Node) startMigration(ctx context.Context) error {
	m := n.migration
	if err := m.Load(); err != nil {
		return err
	}
	// The host's broker fetches the metadata over the network, so it does not depend on the current guest.
	cfg := n.remoteConfig()
	cfg.NodeID = model.NoNode // Kafka would take a Fetch with this node's ID as the voter's acknowledgement
	n.remote = link.NewRemote(cfg)
	var err error
	if n.replica, err = n.openMemoryReplica(n.remote, quorum.History{}); err != nil {
		return err
	}
	n.route = link.NewSwitch(n.remote, n.replica.Metadata())
	n.known.Store(n.replica.Metadata())
	if err := m.OpenGuest(ctx); err != nil {
		return err
	}
	run, cancel := context.WithCancel(context.Background())
	n.stop = cancel
	n.run(run, "metadata log", n.replica.Run)
	n.run(run, "migration", m.Run)
	return nil
}

// migrating reports whether the cluster must remain able to return to Apache Kafka.
func (n *Node) migrating() bool {
	return n.host != nil && !n.host.migration.IsFinished()
}
