package configcheck

import (
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
)

// The configs that decide which records are kept.
const (
	cleanupPolicy    = "cleanup.policy"
	retentionMs      = "retention.ms"
	retentionBytes   = "retention.bytes"
	timestampType    = "message.timestamp.type"
	remoteStorage    = "remote.storage.enable"
	tombstoneMs      = "delete.retention.ms"
	minCompactionLag = "min.compaction.lag.ms"
	maxCompactionLag = "max.compaction.lag.ms"
	dirtyRatio       = "min.cleanable.dirty.ratio"
	segmentMs        = "segment.ms"
	segmentBytes     = "segment.bytes"
	segmentJitterMs  = "segment.jitter.ms"
	indexBytes       = "segment.index.bytes"

	// Only brokers have these.
	backupMs   = string(config.OttlaBackupRetentionMs)
	undeleteMs = string(config.OttlaTopicUndeleteMs)
)

// retentionConfigs is the part of Tracked that decides which records are kept.
func retentionConfigs() map[string]string {
	return map[string]string{
		cleanupPolicy:    string(config.LogCleanupPolicy),
		retentionMs:      string(config.LogRetentionMs),
		retentionBytes:   string(config.LogRetentionBytes),
		timestampType:    string(config.LogMessageTimestampType),
		remoteStorage:    "",
		tombstoneMs:      string(config.LogCleanerDeleteRetentionMs),
		minCompactionLag: string(config.LogCleanerMinCompactionLagMs),
		maxCompactionLag: string(config.LogCleanerMaxCompactionLagMs),
		dirtyRatio:       string(config.LogCleanerMinCleanableRatio),
		segmentMs:        string(config.LogRollMs),
		segmentBytes:     string(config.LogSegmentBytes),
		segmentJitterMs:  string(config.LogRollJitterMs),
		indexBytes:       string(config.LogIndexSizeMaxBytes),
		backupMs:         backupMs,
		undeleteMs:       undeleteMs,
	}
}

// Tracked maps each key of Values to the dynamic broker config with its default, or to "" if only topics have it.
func Tracked() map[string]string {
	all := retentionConfigs()
	for _, s := range safeguards() {
		all[s.key] = s.key
		if p, ofTopic := config.LookupTopic(s.key); ofTopic {
			all[s.key] = p.DefaultFrom()
		}
	}
	return all
}

// nameAt returns the name that a key of Values has at a level.
func nameAt(level config.Level, key string) string {
	if ofBroker := Tracked()[key]; level == config.BrokerLevel && ofBroker != "" {
		return ofBroker
	}
	return key
}

// hasAny reports whether the names of a topic's or a broker's configs include one of a table like that of Tracked.
func hasAny(table map[string]string, level config.Level, names []string) bool {
	for key, ofBroker := range table {
		if level == config.TopicLevel && slices.Contains(names, key) ||
			level == config.BrokerLevel && slices.Contains(names, ofBroker) {
			return true
		}
	}
	return false
}

// AltersRetention reports whether one of the named configs decides which records are kept.
func AltersRetention(level config.Level, names []string) bool {
	return hasAny(retentionConfigs(), level, names)
}

// NeedsDefaults reports whether the checks of the named configs use State.Brokers.
func NeedsDefaults(level config.Level, names []string) bool { return hasAny(Tracked(), level, names) }

// Values holds values of the configs in Tracked, under the names that topics have for them. Where it has the effective
// values, one that is missing or invalid is unknown, and a change from or to it counts as a loss.
type Values map[string]string

// ValuesOf returns the tracked part of a topic's or a broker's overrides.
func ValuesOf(level config.Level, overrides map[string]string) Values {
	v := Values{}
	for key, name := range Tracked() {
		if level != config.BrokerLevel {
			name = key
		}
		if value, isSet := overrides[name]; isSet {
			v[key] = strings.TrimSpace(value)
		}
	}
	return v
}

// BuiltIn returns the values of an Ottla node on which nothing is set.
func BuiltIn() Values {
	v := Values{}
	for key := range Tracked() {
		p, ofTopic := config.LookupTopic(key)
		if !ofTopic {
			p, _ = config.Lookup(key)
		}
		v[key] = p.Default
	}
	return v
}

// With returns a copy of the values in which the overrides take precedence.
func (v Values) With(overrides Values) Values {
	merged := make(Values, len(v))
	maps.Copy(merged, v)
	maps.Copy(merged, overrides)
	return merged
}

// Defaults are the layers from which the topics on a broker inherit, in the order of precedence.
type Defaults struct {
	Own    Values // the broker's dynamic configs
	Shared Values // the cluster-wide dynamic configs
	Static Values // its properties file, and the built-in values
}

// Effective returns the values of a topic without overrides.
func (d Defaults) Effective() Values {
	v := d.Static.With(d.Shared).With(d.Own)
	if d.hasOwnStore() {
		v[storeURL] = d.Static[storeURL]
		v[storeEndpoint] = d.Static[storeEndpoint]
	}
	return v
}

// hasOwnStore reports whether the properties file names the object store, which then overrules the cluster's.
func (d Defaults) hasOwnStore() bool { return d.Static[storeURL] != "" }
