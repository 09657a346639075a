package node

import "ottla.dev/ottla/internal/tier/backup"

// newBackup builds the part of backups of a broker that has an object store.
func (n *Node) newBackup() *backup.Service {
	return backup.New(backup.Config{
		Broker:     n.broker,
		Store:      n.store,
		ClusterID:  n.clusterID,
		Codecs:     n.codecs,
		Chains:     n.catalog.Get,
		Operations: &n.operations,
		Rand:       n.source(),
		Metrics:    n.metrics,
		Log:        n.log(brokerLogger),
	})
}
