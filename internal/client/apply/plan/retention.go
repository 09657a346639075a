package plan

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/client/apply/manifest"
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

// RetentionConfigs maps each key of a Retention to the dynamic broker config with its default, or to "".
func RetentionConfigs() map[string]string {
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

// Retention holds values of the configs that decide which records are kept. Where it has the effective values, one that
// is missing or invalid is unknown, and a change from or to it counts as a loss.
type Retention map[string]string

// Defaults are the layers from which the topics on a broker inherit, in the order of precedence.
type Defaults struct {
	Own    Retention // the broker's dynamic configs
	Shared Retention // the cluster-wide dynamic configs
	Static Retention // its properties file, and the built-in values
}

func (d Defaults) effective() Retention { return d.Static.with(d.Shared).with(d.Own) }

// RetentionOf returns the part of a topic's or a broker's overrides that decides which records are kept.
func RetentionOf(kind manifest.Kind, overrides manifest.Config) Retention {
	r := Retention{}
	for key, ofBroker := range RetentionConfigs() {
		name := key
		if kind == manifest.Brokers {
			name = ofBroker
		}
		if value, isSet := overrides[name]; isSet {
			r[key] = strings.TrimSpace(value.Text)
		}
	}
	return r
}

func (r Retention) with(overrides Retention) Retention {
	merged := make(Retention, len(r))
	maps.Copy(merged, r)
	maps.Copy(merged, overrides)
	return merged
}

// unlimited is the limit that a negative value stands for.
const unlimited = float64(math.MaxInt64)

func (r Retention) limit(name string, ifUnknown float64) float64 {
	n, err := strconv.ParseFloat(r[name], 64)
	switch {
	case err != nil:
		return ifUnknown
	case n < 0:
		return unlimited
	}
	return n
}

func (r Retention) hasPolicy(policy string, ifUnknown bool) bool {
	list, known := r[cleanupPolicy]
	if !known || config.HasReference(list) {
		return ifUnknown
	}
	return strings.Contains(list, policy)
}

// A loss describes records that one Retention keeps and another may delete.
type loss struct {
	records string
	config  string // the cause
}

// A transition is a pair of effective values.
type transition struct{ before, after Retention }

func (t transition) differs(name string) bool {
	before, wasKnown := t.before[name]
	after, isKnown := t.after[name]
	return before != after || wasKnown != isKnown
}

// lowered returns a loss for each of the limits that falls.
func (t transition) lowered(records string, limits ...string) (lost []loss) {
	for _, name := range limits {
		if t.differs(name) && t.after.limit(name, 0) < t.before.limit(name, unlimited) {
			lost = append(lost, loss{records, name})
		}
	}
	return lost
}

// earlierRolls returns a loss for each config that can end the active segment sooner.
func (t transition) earlierRolls(records string) []loss {
	lost := t.lowered(records, segmentMs, segmentBytes, indexBytes)
	if t.differs(segmentJitterMs) && t.after.limit(segmentJitterMs, unlimited) > t.before.limit(segmentJitterMs, 0) {
		lost = append(lost, loss{records, segmentJitterMs})
	}
	return lost
}

func (t transition) starts(policy string) bool {
	return t.differs(cleanupPolicy) && !t.before.hasPolicy(policy, false)
}

// topicLosses returns what a topic may delete sooner. Local retention is no part of it: it deletes only segments
// that remote storage has. needsHistory is false for a topic of which only the last record of each key is ever used.
func (t transition) topicLosses(needsHistory bool) []loss {
	lost := slices.Concat(t.compactionLosses(needsHistory), t.expiryLosses())
	if strings.EqualFold(t.before[remoteStorage], "true") && !strings.EqualFold(t.after[remoteStorage], "true") {
		lost = append(lost, loss{"the records in remote storage", remoteStorage})
	}

	// With the producers' timestamps, a record can be old on arrival.
	expires := t.after.hasPolicy("delete", true) && t.after.limit(retentionMs, 0) < unlimited
	lags := t.after.hasPolicy("compact", true) && t.after.limit(minCompactionLag, unlimited) > 0
	usesCreateTime := t.before[timestampType] != "CreateTime" && t.after[timestampType] != "LogAppendTime"
	if t.differs(timestampType) && usesCreateTime && (expires || lags) {
		lost = append(lost, loss{"new records with old timestamps", timestampType})
	}
	return lost
}

func (t transition) compactionLosses(needsHistory bool) []loss {
	switch {
	case !t.after.hasPolicy("compact", true):
		return nil
	case t.starts("compact"):
		return []loss{{"all but the last record of each key", cleanupPolicy}}
	}
	lost := t.lowered("older tombstones", tombstoneMs)
	if !needsHistory {
		return lost
	}
	// The cleaner never touches the active segment, so its limits delay compaction too.
	const records = "earlier records of each key"
	return slices.Concat(lost, t.lowered(records, minCompactionLag, maxCompactionLag, dirtyRatio),
		t.earlierRolls(records))
}

func (t transition) expiryLosses() []loss {
	const records = "the records beyond the new retention"
	keepsAll := t.after.limit(retentionMs, 0) == unlimited && t.after.limit(retentionBytes, 0) == unlimited
	switch {
	case keepsAll || !t.after.hasPolicy("delete", true):
		return nil
	case t.starts("delete"):
		return []loss{{records, cleanupPolicy}}
	}
	lost := t.lowered(records, retentionMs, retentionBytes)
	if len(lost) == 0 && t.before.segmentsExceedRetention() {
		return t.earlierRolls("the expired records that a large segment has kept so far")
	}
	return lost
}

// segmentsExceedRetention reports whether the limits of a segment, and not those of retention, decide most of what is
// kept. Retention deletes only whole segments.
func (r Retention) segmentsExceedRetention() bool {
	return r.limit(segmentMs, unlimited) > r.limit(retentionMs, 0) ||
		r.limit(segmentBytes, unlimited) > r.limit(retentionBytes, 0)
}

// brokerLosses returns what a broker may delete sooner outside its topics.
func (t transition) brokerLosses() []loss {
	return slices.Concat(
		t.lowered("older restore points", backupMs),
		t.lowered("deleted topics that can still be restored", undeleteMs),
	)
}
