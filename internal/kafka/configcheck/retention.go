package configcheck

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
)

// This file decides which records a change of the effective values can delete.

// unlimited is the limit that a negative value stands for.
const unlimited = float64(math.MaxInt64)

func (v Values) limit(name string, ifUnknown float64) float64 {
	n, err := strconv.ParseFloat(v[name], 64)
	switch {
	case err != nil:
		return ifUnknown
	case n < 0:
		return unlimited
	}
	return n
}

func (v Values) hasPolicy(policy string, ifUnknown bool) bool {
	list, known := v[cleanupPolicy]
	if !known || config.HasReference(list) {
		return ifUnknown
	}
	return strings.Contains(list, policy)
}

// A Loss describes records that one set of Values keeps and another may delete.
type Loss struct {
	records string
	config  string // the cause
}

// A Transition is a pair of effective values.
type Transition struct{ Before, After Values }

func (t Transition) differs(name string) bool {
	before, wasKnown := t.Before[name]
	after, isKnown := t.After[name]
	return before != after || wasKnown != isKnown
}

// lowered returns a loss for each of the limits that falls.
func (t Transition) lowered(records string, limits ...string) (lost []Loss) {
	for _, name := range limits {
		if t.differs(name) && t.After.limit(name, 0) < t.Before.limit(name, unlimited) {
			lost = append(lost, Loss{records, name})
		}
	}
	return lost
}

// earlierRolls returns a loss for each config that can end the active segment sooner.
func (t Transition) earlierRolls(records string) []Loss {
	lost := t.lowered(records, segmentMs, segmentBytes, indexBytes)
	if t.differs(segmentJitterMs) && t.After.limit(segmentJitterMs, unlimited) > t.Before.limit(segmentJitterMs, 0) {
		lost = append(lost, Loss{records, segmentJitterMs})
	}
	return lost
}

func (t Transition) starts(policy string) bool {
	return t.differs(cleanupPolicy) && !t.Before.hasPolicy(policy, false)
}

// TopicLosses returns what a topic may delete sooner. Local retention is no part of it: it deletes only segments
// that remote storage has. needsHistory is false for a topic of which only the last record of each key is ever used.
func (t Transition) TopicLosses(needsHistory bool) []Loss {
	lost := slices.Concat(t.compactionLosses(needsHistory), t.expiryLosses())
	if strings.EqualFold(t.Before[remoteStorage], "true") && !strings.EqualFold(t.After[remoteStorage], "true") {
		lost = append(lost, Loss{"the records in remote storage", remoteStorage})
	}

	// With the producers' timestamps, a record can be old on arrival.
	expires := t.After.hasPolicy("delete", true) && t.After.limit(retentionMs, 0) < unlimited
	lags := t.After.hasPolicy("compact", true) && t.After.limit(minCompactionLag, unlimited) > 0
	usesCreateTime := t.Before[timestampType] != "CreateTime" && t.After[timestampType] != "LogAppendTime"
	if t.differs(timestampType) && usesCreateTime && (expires || lags) {
		lost = append(lost, Loss{"new records with old timestamps", timestampType})
	}
	return lost
}

func (t Transition) compactionLosses(needsHistory bool) []Loss {
	switch {
	case !t.After.hasPolicy("compact", true):
		return nil
	case t.starts("compact"):
		return []Loss{{"all but the last record of each key", cleanupPolicy}}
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

func (t Transition) expiryLosses() []Loss {
	const records = "the records beyond the new retention"
	keepsAll := t.After.limit(retentionMs, 0) == unlimited && t.After.limit(retentionBytes, 0) == unlimited
	switch {
	case keepsAll || !t.After.hasPolicy("delete", true):
		return nil
	case t.starts("delete"):
		return []Loss{{records, cleanupPolicy}}
	}
	lost := t.lowered(records, retentionMs, retentionBytes)
	if len(lost) == 0 && t.Before.segmentsExceedRetention() {
		return t.earlierRolls("the expired records that a large segment has kept so far")
	}
	return lost
}

// segmentsExceedRetention reports whether the limits of a segment, and not of retention, decide most of what is
// kept. Retention deletes only whole segments.
func (v Values) segmentsExceedRetention() bool {
	return v.limit(segmentMs, unlimited) > v.limit(retentionMs, 0) ||
		v.limit(segmentBytes, unlimited) > v.limit(retentionBytes, 0)
}

// BrokerLosses returns what a broker may delete sooner outside its topics.
func (t Transition) BrokerLosses() []Loss {
	return slices.Concat(
		t.lowered("older restore points", backupMs),
		t.lowered("deleted topics that can still be restored", undeleteMs),
	)
}

// Causes compares the effective configs of a topic before and after a change. It returns the configs that make the
// topic delete records sooner, each with a description of the records. If all of these configs keep their earlier
// values, the change loses nothing.
//
// A compacted topic promises the earlier records of a key only with min.compaction.lag.ms. Without that config, a
// change that merely makes the cleaner run sooner is no loss.
func Causes(before, after Values) map[string]string {
	lost := map[string]string{}
	t := Transition{before, maps.Clone(after)}
	for {
		known := len(lost)
		// A change of cleanup.policy hides a change of the limits, which the next round finds.
		for _, l := range t.TopicLosses(before.limit(minCompactionLag, 0) > 0) {
			lost[l.config] = l.records
			t.After[l.config] = before[l.config]
		}
		if len(lost) == known {
			return lost
		}
	}
}
