package restore

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/deadletter"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
)

// The metadata in a backup cannot be used as it is. It may place a partition on the brokers 4, 5 and 6, with a leader
// and a reassignment in progress, while the new cluster has only the brokers 1 and 2. This file converts it: topics,
// configs, ACLs and users stay, the brokers are replaced, and replicas are assigned to the new brokers. Every node runs
// the conversion by itself, so the result depends only on the old metadata and on the Agreement, the options that all
// nodes of a restore share.

const (
	// epochLeap is added to the leader epochs. Clients ignore metadata with a lower epoch than they have seen, and the
	// old cluster may have had elections after the point.
	epochLeap = 10_000

	// producerIDLeap is added to the next producer ID twice: once to pass the IDs that the old cluster can have
	// assigned after the point, and once to reserve IDs for the transactional IDs. Unless offsets are reused, planGaps
	// replaces the result by a higher ID.
	producerIDLeap = 1 << 32

	// restoredBrokerEpoch is the epoch with which the brokers seem to have shut down. A broker that was
	// not restored cannot report it, so the controller does not make its empty replicas leaders (KIP-966).
	restoredBrokerEpoch = 0

	// The new metadata log starts with a snapshot that ends at this offset and epoch.
	snapshotOffset = 0
	snapshotEpoch  = 1

	// throttledSuffix ends the names of the topic configs that list replicas for a throttled move.
	throttledSuffix = ".replication.throttled.replicas"
)

// restores reports whether a topic of the old cluster is restored.
func (a *Agreement) restores(topic string) bool {
	if topic == model.StandbyTopic { // see standby.go
		return false
	}
	// A share group's state counts its failed records as finished, so their dead letters must not be left behind.
	goesWith := func(named string) bool { return deadletter.GoesWith(topic, named) }
	return len(a.Topics) == 0 || model.InternalTopic(topic) || slices.ContainsFunc(a.Topics, goesWith)
}

// directoryID returns the ID of a controller's metadata log directory, which identifies it as a voter. The ID is
// derived instead of random, because each controller must know the IDs of all voters.
func (a *Agreement) directoryID(node model.NodeID) model.UUID {
	seed := sha256.Sum256(fmt.Appendf(nil, "%s/%d", a.Cluster, node))
	return model.RandomUUID(rand.NewChaCha8(seed).Uint64)
}

// A converter derives the metadata of the new cluster from the metadata of the old cluster.
type converter struct {
	*Agreement
	old        *image.Image
	oldBrokers []model.NodeID
	// features has the supported features of an old broker. Without them, a new broker that has not started yet would
	// be taken for an Apache Kafka broker.
	features []record.BrokerFeature
	placed   int // partitions that were spread over the brokers so far
}

// convert returns the metadata of the new cluster. It depends only on its arguments.
func convert(a *Agreement, old *image.Image) (*image.Image, error) {
	c := &converter{Agreement: a, old: old, oldBrokers: layoutOf(old).Brokers}
	var records []record.Metadata
	for r := range old.Records() {
		if converted := c.record(r); converted != nil {
			records = append(records, converted)
		}
	}
	// Register the new brokers as if they had been shut down cleanly.
	for _, id := range a.Brokers {
		broker := record.NewRegisterBrokerRecord()
		broker.BrokerID = int32(id)
		broker.BrokerEpoch = restoredBrokerEpoch
		broker.Fenced = true
		broker.Features = c.features
		records = append(records, broker)
	}
	for topic := range old.Topics() {
		if a.keepsForEver(topic.Name) {
			records = append(records, &record.ConfigRecord{
				ResourceType: image.TopicConfig,
				ResourceName: topic.Name,
				Name:         "retention.ms",
				Value:        new("-1"),
			})
		}
	}
	records = append(records, a.historyRecords()...)
	records = append(records, storeRecords(a.Store)...)
	records = append(records, producerIDRecord(old.NextProducerID()+2*producerIDLeap))
	return image.Load(snapshotOffset, snapshotEpoch, slices.Values(records))
}

func producerIDRecord(next int64) record.Metadata {
	return &record.ProducerIdsRecord{BrokerID: none, BrokerEpoch: none, NextProducerID: next}
}

// record returns the new form of a record, or nil if it is left out.
func (c *converter) record(r record.Metadata) record.Metadata {
	switch r := r.(type) {
	case *record.RegisterBrokerRecord:
		if len(r.Features) > len(c.features) {
			c.features = r.Features
		}
		return nil
	case *record.RegisterControllerRecord, *record.ProducerIdsRecord:
		return nil
	case *record.TopicRecord:
		if !c.restores(r.Name) {
			return nil
		}
	case *record.PartitionRecord:
		topic, _ := c.old.TopicByID(r.TopicID)
		if !c.restores(topic.Name) {
			return nil
		}
		return c.partition(topic.Name, r)
	case *record.ConfigRecord:
		return c.config(r)
	}
	return r
}

// partition returns the new record of a partition. It has no leader yet, and all replicas are in sync, because all get
// the same records.
func (c *converter) partition(topic string, old *record.PartitionRecord) *record.PartitionRecord {
	p := record.NewPartitionRecord()
	p.TopicID = old.TopicID
	p.PartitionID = old.PartitionID
	p.Leader = int32(model.NoNode)
	p.LeaderEpoch = old.LeaderEpoch + epochLeap
	p.PartitionEpoch = old.PartitionEpoch + epochLeap
	// A reassignment in progress counts as complete.
	target := slices.DeleteFunc(slices.Clone(old.Replicas), func(id int32) bool {
		return slices.Contains(old.RemovingReplicas, id)
	})
	p.Replicas = c.replicas(topic, target)
	p.ISR = p.Replicas
	if c.old.Feature(feature.MetadataVersion) >= feature.MetadataDirs {
		p.Directories = slices.Repeat([]model.UUID{model.DirUnassigned}, len(p.Replicas))
	}
	return p
}

func (c *converter) resized() bool { return len(c.Brokers) != len(c.oldBrokers) }

// replicas returns the brokers of a partition. A cluster of the same size keeps the old assignment, and
// with it the spread over racks.
func (c *converter) replicas(topic string, old []int32) (replicas []int32) {
	if !c.resized() {
		for _, id := range old {
			if i := slices.Index(c.oldBrokers, model.NodeID(id)); i >= 0 {
				replicas = append(replicas, int32(c.Brokers[i]))
			}
		}
		if len(replicas) == len(old) {
			return replicas
		}
	}
	// Otherwise assign the replicas round-robin.
	replicas = make([]int32, c.replicationFactor(topic, len(old)))
	for i := range replicas {
		replicas[i] = int32(c.Brokers[(c.placed+i)%len(c.Brokers)])
	}
	c.placed++
	return replicas
}

// replicationFactor returns the new replication factor of a partition that had the given factor.
func (c *converter) replicationFactor(topic string, factor int) int {
	if t, ok := c.old.Topic(topic); ok && c.resized() && balance.PinsOf(c.old, t).Elastic() {
		return defaults.Replicas(len(c.Brokers))
	}
	// A partition that was on all old brokers may have been limited by their number, so it grows to the configured
	// default.
	if factor >= len(c.oldBrokers) {
		wanted := c.ReplicationFactor
		if model.InternalTopic(topic) {
			wanted = c.InternalReplicationFactor
		}
		factor = max(factor, int(wanted))
	}
	return min(factor, len(c.Brokers))
}

// config returns the new form of a config. It returns nil for the configs that refer to the old brokers, to their
// replica moves or to their store. An empty case keeps the config.
func (c *converter) config(r *record.ConfigRecord) record.Metadata {
	if kind := image.ResourceOf(r).Kind(); kind != pseudotopic.None {
		if !c.keeps(kind, r) {
			return nil
		}
		return r
	}
	switch {
	case strings.HasSuffix(r.Name, throttledSuffix), r.Name == balance.TaskKey:
		return nil
	case r.ResourceType == image.TopicConfig:
		_, exists := c.old.Topic(r.ResourceName) // false for a pseudo-topic of a later release
		if !exists || !c.restores(r.ResourceName) || needsTiering(r.Name) && !c.Tiering {
			return nil
		}
		if r.Name == minInsyncKey && c.resized() {
			return c.topicMinInsync(r)
		}
	case r.ResourceType != image.BrokerConfig:
	case config.IsStoreKey(r.Name):
		return nil
	case r.ResourceName != "":
		// The config is for a single broker. In another set of brokers, its ID may mean another machine.
		if !slices.Equal(c.Brokers, c.oldBrokers) {
			return nil
		}
	case r.Name == minInsyncKey && c.resized():
		return c.clusterMinInsync(r)
	}
	return r
}

// keeps reports whether the new cluster gets a record of a pseudo-topic. The kinds that are rebuilt get their new
// records from historyRecords, planGaps and planErasures.
func (c *converter) keeps(kind pseudotopic.Kind, r *record.ConfigRecord) bool {
	fate := kind.Row().Restore
	return fate == pseudotopic.Kept || fate == pseudotopic.Filtered && c.filter(kind)(r)
}

// filter returns the function that chooses the records of a kind whose fate is pseudotopic.Filtered, or else nil.
func (c *converter) filter(kind pseudotopic.Kind) func(*record.ConfigRecord) bool {
	switch kind {
	case pseudotopic.MinInsyncOrigin:
		// A cluster of another size gets its min.insync.replicas from its properties, so the origin is kept only
		// if no operator has chosen the value.
		return func(*record.ConfigRecord) bool {
			return !c.resized() || defaults.Origin(c.old) == defaults.OriginDefault
		}
	case pseudotopic.Pins:
		// Pins stay only in a cluster of the same size, which keeps the assignments.
		return func(r *record.ConfigRecord) bool { return !c.resized() || balance.IsElasticRecord(r) }
	case pseudotopic.Balancer:
		return balance.IsPermanent // the other records describe the old cluster's moves
	default:
		return nil
	}
}

// needsTiering reports whether a topic config applies only with tiered storage.
func needsTiering(name string) bool {
	return strings.HasPrefix(name, "remote.") || strings.HasPrefix(name, "local.retention.")
}

// DroppedBrokerConfigs returns the IDs of the old brokers whose own dynamic configs are not restored.
func (p *Plan) DroppedBrokerConfigs() (ids []string) {
	for resource, configs := range p.Old.Configs() {
		_, hasTask := configs[balance.TaskKey]
		onlyTask := hasTask && len(configs) == 1
		ofOneBroker := resource.Type == image.BrokerConfig && resource.Name != ""
		if ofOneBroker && !onlyTask && p.New.Config(resource) == nil {
			ids = append(ids, resource.Name)
		}
	}
	return ids
}
