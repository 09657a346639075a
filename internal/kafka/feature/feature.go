// Package feature describes Kafka's cluster-wide finalized features (KIP-584). A binary supports a
// range of levels for each feature. The metadata log records the level in effect, which determines
// what may be written. The package is stateless: it holds Kafka 4.4's feature table and lookups on
// it. The ranges must include only levels that Ottla can write, because brokers and controllers
// register exactly these ranges.
package feature

import "fmt"

// Feature names, as they appear in FeatureLevelRecord and ApiVersions.
const (
	MetadataVersion       = "metadata.version"
	KRaftVersion          = "kraft.version"
	TransactionVersion    = "transaction.version"
	GroupVersion          = "group.version"
	EligibleLeaderVersion = "eligible.leader.replicas.version"
	ShareVersion          = "share.version"
	StreamsVersion        = "streams.version"
	// Liveness is an Ottla feature. A broker that registers it sends frequent heartbeats, and may
	// be fenced before its session expires if its address refuses connections. Only the
	// registration matters. The feature is never finalized (level 0), because a controller rejects
	// brokers that lack a finalized feature, and Apache Kafka brokers do not have this one.
	Liveness = "ottla.liveness"
	// Compaction is an Ottla feature that brokers register but that is never finalized. Such a broker
	// supports ottlatag.CleanedOffset, and keeps tombstones until the other replicas no longer need them.
	Compaction = "ottla.compaction"
	// Tiering is an Ottla feature that is never finalized. A broker registers it if it has
	// remote.log.storage.system.enable=true. Topics can be tiered only while all brokers have it, or ClusterTiering.
	Tiering = "ottla.tiering"
	// ClusterStore is an Ottla feature that is never finalized. A broker that registers it uses the object store of
	// the cluster-wide configs, because its properties name none.
	ClusterStore = "ottla.cluster.store"
	// ClusterTiering is an Ottla feature that is never finalized. A broker that registers it has ClusterStore, and
	// counts as having Tiering while the cluster has a store.
	ClusterTiering = "ottla.cluster.tiering"
	// Operations is an Ottla feature that is never finalized. A broker that registers it serves
	// ottlatag.Operation, and keeps deleted topics for ottla.topic.undelete.ms.
	Operations = "ottla.operations"
	// Skips is an Ottla feature that is never finalized. Brokers that register it compare the offsets whose loss
	// was accepted before one follows the other.
	Skips = "ottla.skips"
	// Load is an Ottla feature that is never finalized. A broker that registers it reports the load of its partitions.
	Load = "ottla.load"
	// SchemaValidation is an Ottla feature that is never finalized. A broker that registers it obeys the topic configs
	// of schema validation.
	SchemaValidation = "ottla.schema.validation"
	// ShareWaits is an Ottla feature that is never finalized. A broker that registers it obeys the back-off and the fixed
	// delay of a share group.
	ShareWaits = "ottla.share.waits"
	// ShareOrder is an Ottla feature that is never finalized. A broker that registers it can deliver the records of a
	// share group in the order of their keys.
	ShareOrder = "ottla.share.order"
)

// AcceptLoss is the value of ottlatag.AcceptLoss. Accepting a loss cannot be undone, so the value is required as well
// as the tag number, which another client might use for its own purpose.
const AcceptLoss = "accept-loss"

// The metadata.version levels that Ottla's code depends on.
const (
	MetadataMin            = 7  // 3.3-IV3, the minimum for a 4.x cluster
	MetadataTxn            = 13 // 3.6-IV1: Begin/End/AbortTransactionRecord
	MetadataControllers    = 15 // 3.7-IV0: RegisterControllerRecord
	MetadataDirs           = 17 // 3.7-IV2: directory ids in registrations and partitions
	MetadataELR            = 23 // 4.0-IV1: eligible leader replicas in PartitionRecord v2
	MetadataCordoned       = 30 // 4.3-IV0: cordoned log directories in registrations
	MetadataControllerGone = 33 // 4.4-IV2: UnregisterControllerRecord
	MetadataLatest         = 33 // 4.4-IV2
)

// Range is a feature with the levels that this binary supports.
type Range struct {
	Name     string
	Min, Max int16 // levels supported, inclusive; level 0 means "off"
	Default  int16 // level of a new cluster
}

// Supported returns every feature, sorted by name, in a new slice.
func Supported() []Range {
	return []Range{
		{EligibleLeaderVersion, 0, 1, 1},
		{GroupVersion, 0, 1, 1},
		{KRaftVersion, 0, 1, 1},
		{MetadataVersion, MetadataMin, MetadataLatest, MetadataLatest},
		{Liveness, 0, 1, 0},
		{ShareVersion, 0, 2, 2},
		{StreamsVersion, 0, 1, 1},
		{TransactionVersion, 0, 2, 2},
	}
}

// Lookup finds a feature by name.
func Lookup(name string) (Range, bool) {
	for _, r := range Supported() {
		if r.Name == name {
			return r, true
		}
	}
	return Range{}, false
}

// Level is a feature at one level.
type Level struct {
	Name  string
	Level int16
}

// Defaults returns the levels that are written as FeatureLevelRecords when a new cluster is
// bootstrapped, in the order that kafka-storage format uses: metadata.version first, then the
// others by name. kraft.version is not included, because it is stored in a control record of the
// metadata log.
func Defaults() []Level {
	out := []Level{{MetadataVersion, MetadataLatest}}
	for _, r := range Supported() {
		if r.Name != MetadataVersion && r.Name != KRaftVersion && r.Default > 0 {
			out = append(out, Level{r.Name, r.Default})
		}
	}
	return out
}

// Check returns an error if this binary does not support a feature level.
func Check(name string, level int16) error {
	r, ok := Lookup(name)
	if !ok {
		return fmt.Errorf("unknown feature %q", name)
	}
	if level < r.Min || level > r.Max {
		return fmt.Errorf("feature %s does not support level %d; the supported levels are %d to %d",
			name, level, r.Min, r.Max)
	}
	return nil
}

// Requires returns the minimum metadata.version for a feature level, or 0 if there is none.
func Requires(name string, level int16) int16 {
	switch {
	case name == EligibleLeaderVersion && level >= 1:
		return MetadataELR
	default:
		return 0
	}
}
