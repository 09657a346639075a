package configcheck

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
)

// This file finds the slips in the configs of a group: a config for another type of group, and a wait that outlasts
// the records.

// A Group is an existing group.
type Group struct {
	// Type is classic, consumer, share or streams, or "" if it is unknown.
	Type string
	// Topics has the effective values of the topics that a share group reads, if AltersWaits is true for the change.
	Topics map[string]Values
}

// AltersWaits reports whether one of the named group configs makes records wait.
func AltersWaits(names []string) bool {
	return slices.Contains(names, config.ShareDelayKey) || slices.Contains(names, config.ShareBackoffKey)
}

// groupTypeOf returns the only type of group on which a config has an effect, or "".
func groupTypeOf(name string) string {
	switch first, _, _ := strings.Cut(strings.TrimPrefix(name, "ottla."), "."); first {
	case "consumer", "share", "streams":
		return first
	case "errors": // the configs of the dead-letter topic
		return "share"
	}
	return ""
}

// checkGroupType finds a config such as a delivery delay on a consumer group, which brokers store and never read.
func (r *report) checkGroupType(c Change, g Group) {
	for _, name := range c.Altered {
		_, isSet := c.After[name]
		_, known := c.Level.Lookup(name)
		if needed := groupTypeOf(name); isSet && known && needed != "" && g.Type != "" && g.Type != needed {
			r.add(Note, name, "%s has no effect, because it is for groups of type %s, and this group has type %s",
				name, needed, g.Type)
		}
	}
}

// checkWaits finds the topics whose records can expire before a share group delivers or retries them. Later retries
// depend on defaults of the brokers, so only `ottla group explain` and `ottla doctor` check the sum of all waits.
func (r *report) checkWaits(c Change, g Group) {
	if !AltersWaits(c.Altered) {
		return
	}
	delay := millis(c.After[config.ShareDelayKey])
	retry := delay + millis(c.After[config.ShareBackoffKey])
	// A change that shortens a wait is the remedy, even if the wait stays too long.
	delayGrows := delay > millis(c.Before[config.ShareDelayKey])
	retryGrows := retry > millis(c.Before[config.ShareDelayKey])+millis(c.Before[config.ShareBackoffKey])
	for _, topic := range slices.Sorted(maps.Keys(g.Topics)) {
		values := g.Topics[topic]
		if values.limit(retentionMs, unlimited) == unlimited || !values.hasPolicy("delete", false) {
			continue
		}
		switch retention := millis(values[retentionMs]); {
		case delayGrows && delay >= retention:
			r.add(DataLoss, config.ShareDelayKey, "%s delays records by %v, but topic %s can delete them after %v; "+
				"raise its retention.ms first", config.ShareDelayKey, delay, topic, retention)
		case retryGrows && retry >= retention:
			r.add(DataLoss, config.ShareBackoffKey, "with %s, a record that fails is retried after %v, but topic %s "+
				"can delete it after %v; raise its retention.ms first", config.ShareBackoffKey, retry, topic, retention)
		}
	}
}

// millis returns the duration in the value of a config, or 0. Two results can be added without an overflow.
func millis(text string) time.Duration {
	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	if err != nil || n < 0 {
		return 0
	}
	return config.Span(n, time.Millisecond)
}
