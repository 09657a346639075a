package plan

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/client/apply/manifest"
)

// The configs that decide which records a topic keeps.
const (
	CleanupPolicy  = "cleanup.policy"
	RetentionMs    = "retention.ms"
	RetentionBytes = "retention.bytes"
	RemoteStorage  = "remote.storage.enable"
)

// Retention holds the values that a topic has without its overrides, for the configs that decide which records it
// keeps. A value that is not known is missing.
type Retention map[string]string

// with returns the effective values under some overrides.
func (r Retention) with(overrides manifest.Config) Retention {
	effective := Retention{}
	for _, name := range []string{CleanupPolicy, RetentionMs, RetentionBytes, RemoteStorage} {
		if override, isSet := overrides[name]; isSet {
			effective[name] = override.Text
		} else if inherited, known := r[name]; known {
			effective[name] = inherited
		}
	}
	return effective
}

// limit orders the values of a retention config. It returns unknown for a value that is missing or invalid.
func (r Retention) limit(name string, unknown int64) int64 {
	n, err := strconv.ParseInt(strings.TrimSpace(r[name]), 10, 64)
	switch {
	case err != nil:
		return unknown
	case n < 0:
		return math.MaxInt64
	}
	return n
}

// has reports whether the cleanup policy includes a word. Kafka's default applies if it is not known.
func (r Retention) has(policy string) bool {
	list, known := r[CleanupPolicy]
	return strings.Contains(list, policy) || !known && policy == "delete"
}

// loss says which records a topic keeps before a change and may delete after it, or returns "".
func loss(before, after Retention) string {
	shorter := func(name string) bool {
		return before[name] != after[name] && after.limit(name, 0) < before.limit(name, math.MaxInt64)
	}
	unlimited := after.limit(RetentionMs, 0) == math.MaxInt64 && after.limit(RetentionBytes, 0) == math.MaxInt64
	var lost []string
	if after.has("compact") && !before.has("compact") {
		lost = append(lost, "all but the last record of each key")
	}
	if after.has("delete") && !unlimited && (!before.has("delete") || shorter(RetentionMs) || shorter(RetentionBytes)) {
		lost = append(lost, "the records beyond the new retention")
	}
	if strings.EqualFold(before[RemoteStorage], "true") && !strings.EqualFold(after[RemoteStorage], "true") {
		lost = append(lost, "the records in remote storage")
	}
	return strings.Join(lost, ", and ")
}

// checkTopicLoss marks a change that deletes records. If it does so only because a file omits a config, it is a
// deletion that the user has not stated, and needs the scope of pruning.
func (p *planner) checkTopicLoss(c *Change) {
	inherited := p.have.Retention[c.Name]
	before := inherited.with(p.have.Topics[c.Name].Config)
	want := p.want.Topics[c.Name].Config
	c.Loss = loss(before, inherited.with(want))
	implied := loss(before.with(want), inherited.with(want))
	if implied != "" {
		c.Phase = inheritDefaults
	}
	p.checkImpliedLoss(c, implied)
}

// checkImpliedLoss takes what the removal of overrides would delete after all stated values were set.
func (p *planner) checkImpliedLoss(c *Change, implied string) {
	if c.Loss == "" || implied == "" || p.prunes(c.Kind, c.Name) {
		return
	}
	omitted := slices.DeleteFunc(slices.Clone(c.Unset), func(name string) bool {
		return !strings.Contains(name, "retention.") && !strings.HasSuffix(name, CleanupPolicy) && name != RemoteStorage
	})
	p.problem(
		c.Key,
		"the file omits %s, and removing that can delete %s; state the value that you want, or add --prune '%s:%s'",
		strings.Join(omitted, " and "),
		implied,
		c.Kind,
		c.Name,
	)
}

// checkBrokerLoss marks a change to the defaults of topics that may delete records.
func (p *planner) checkBrokerLoss(c *Change) {
	defaults := func(overrides manifest.Config) manifest.Config {
		renamed := manifest.Config{}
		for name, value := range overrides {
			if ofTopic, isDefault := strings.CutPrefix(name, "log."); isDefault {
				renamed[ofTopic] = value
			}
		}
		return renamed
	}
	const suffix = " in the topics that use the default"
	before := Retention{}.with(defaults(p.have.Brokers[c.Name]))
	want := defaults(p.want.Brokers[c.Name])
	if lost := loss(before, Retention{}.with(want)); lost != "" {
		c.Loss = lost + suffix
		c.Phase = max(c.Phase, lowerDefaults)
	}
	p.checkImpliedLoss(c, loss(before.with(want), Retention{}.with(want)))
}
