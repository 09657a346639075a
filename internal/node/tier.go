package node

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier"
	"ottla.dev/ottla/internal/tier/remote"
)

// openStore opens the object store of a broker that has one. It does no I/O, so a store that is down
// does not keep the node from starting.
func (n *Node) openStore(context.Context) error {
	s := n.cfg.Settings
	if !s.IsBroker() || s.String(config.OttlaTierURL) == "" {
		return nil
	}
	location := objstore.Location{
		URL:      s.String(config.OttlaTierURL),
		Endpoint: s.String(config.OttlaTierEndpoint),
		Region:   s.String(config.OttlaTierRegion),
	}
	store, err := objstore.Open(n.cfg.FS, location, n.cfg.S3)
	if err != nil {
		return fmt.Errorf("%s: %w", config.OttlaTierURL, err)
	}
	n.store = store
	return nil
}

// newTier builds the broker's part of tiered storage, if it has an object store.
func (n *Node) newTier() {
	if n.store == nil {
		return
	}
	n.catalog = tier.NewCatalog(n.broker, &n.operations, func(ctx context.Context) error {
		topic := kmsg.CreateTopicsRequestTopic{Topic: model.TierTopic}
		return api.EnsureTopic(ctx, n.link, n.Image(), n.cfg.Settings, topic)
	})
	n.reader = n.newRemote()
	n.broker.SetRemoteLogs(n.reader)
	n.broker.SetChains(n.catalog)
	n.broker.ServeSeeds(&n.operations)
	n.backup = n.newBackup()
	tier.HandleSharing(&n.operations, n.broker, n.store)
	n.tier = tier.New(tier.Config{
		Broker:     n.broker,
		Store:      n.store,
		Catalog:    n.catalog,
		ClusterID:  n.clusterID,
		Operations: &n.operations,
		Held:       n.backup.Held,
		Rand:       n.source(),
		Metrics:    n.metrics,
		Log:        n.log(brokerLogger),
	})
}

// newRemote builds the reader of remote segments.
func (n *Node) newRemote() *remote.Reader {
	var dirs []remote.LogDir
	for _, dir := range n.broker.LogDirs() {
		dirs = append(dirs, dir)
	}
	return remote.New(remote.Config{
		Store:    n.store,
		Settings: n.broker.Settings,
		Memory:   n.cfg.Memory,
		FS:       n.cfg.FS,
		Dirs:     dirs,
		Codecs:   n.codecs,
		Metrics:  n.metrics,
		Log:      n.log(brokerLogger),
	})
}

// startTier starts the work of tiered storage once the broker has its metadata. It returns an error if
// the broker could not serve the cluster's tiered topics: it would report their local start offsets, and
// consumers would skip the remote records.
func (n *Node) startTier(run context.Context) error {
	const shown = 5
	img := n.Image()
	topics := controller.TieredTopics(img)
	topics = topics[:min(len(topics), shown)]
	if len(topics) > 0 && !n.cfg.Settings.Bool(config.RemoteLogStorageSystemEnable) {
		return fmt.Errorf("the topics %q have remote.storage.enable=true, so this broker needs %s=true and the "+
			"cluster's %s", topics, config.RemoteLogStorageSystemEnable, config.OttlaTierURL)
	}
	if foreign := controller.ForeignBrokers(img); len(topics) > 0 && len(foreign) > 0 {
		return fmt.Errorf("the topics %q have remote.storage.enable=true, and brokers %v run Apache Kafka, whose "+
			"remote storage Ottla cannot read; tiered storage is not supported in a mixed cluster", topics, foreign)
	}
	if n.tier != nil {
		n.run(run, "tiered storage", n.tier.Run)
		n.run(run, "remote reads", n.reader.Run)
		n.run(run, "backups", n.backup.Run)
	}
	return nil
}
