// Package configcheck finds the slips in a change of configs: a misspelt name, a name that has no effect where it is
// set, the loss of records, and a safeguard that is turned off. It is pure.
//
// An operator who means 30 days and types retention.ms=30 must get the same warning from a command, from one of Kafka's
// scripts, from `ottla apply` and from the console. Each of them therefore describes its change as a Change, reads a
// State from the cluster, and shows what Check returns. File applies the same rules to a node's properties.
//
// The subject of a finding is the config that causes it, or the first of several. Its description is a sentence without
// its capital and period, which names the config but not the changed resource. Only a change that can delete records has
// the level Bad. `ottla apply` needs --accept-loss from the level Risk on.
//
// The package rejects nothing, because brokers validate the values. The caller decides whether a finding is a warning
// or a question. No finding contains a secret.
//
// To run the main tests of this package:
//
//	go test ./internal/cli/services -run TestEveryWayOfChangingAConfig
package configcheck

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
)

// A Change alters the overrides of one topic, group or broker, or the cluster-wide defaults.
type Change struct {
	Level config.Level
	// Name is that of the topic or the group, or the ID of the broker. It is "" for the cluster-wide defaults.
	Name string
	// Before and After are the resource's own overrides. A hidden value is "".
	Before, After map[string]string
	// Altered names the configs that are set or removed.
	Altered []string
	// Creates is set for a new topic, which has no records to lose.
	Creates bool
}

// State is what the checks need to know of a cluster.
type State struct {
	// Brokers has the defaults of each running broker by its ID, if NeedsDefaults is true for the change.
	Brokers map[string]Defaults
	// Topics has the changed topic or, for a change of the brokers' retention, all topics.
	Topics map[string]Topic
	// MayHideTopics means that some topics may be missing.
	MayHideTopics bool
	// Groups has the changed group, if anything is known of it.
	Groups map[string]Group
	// Unreadable is the reason why Change.Before or Brokers is unknown, or nil.
	Unreadable error
}

// A Topic is an existing topic.
type Topic struct {
	Overrides Values
	// Internal means that only the last record of each key is ever used.
	Internal bool
}

type report struct{ findings []finding.Finding }

// add ignores a repeated text, as from brokers that have the same defaults.
func (r *report) add(level finding.Level, name, format string, a ...any) {
	f := finding.Finding{Level: level, Subject: name, What: fmt.Sprintf(format, a...)}
	if !slices.ContainsFunc(r.findings, func(other finding.Finding) bool { return other.What == f.What }) {
		r.findings = append(r.findings, f)
	}
}

// Check returns all findings on a change, the losses first.
func Check(c Change, s State) []finding.Finding {
	var r report
	r.checkLosses(c.withoutInvalid(), s)
	return append(r.findings, CheckWithoutLosses(c, s)...)
}

// CheckWithoutLosses is Check for a caller that makes several changes. One of them may make up for another, so such a
// caller finds the losses by retention itself, with a Transition for each step.
func CheckWithoutLosses(c Change, s State) []finding.Finding {
	var r report
	if c.Level == config.BrokerLevel {
		r.checkBroker(c)
	}
	if c.Level == config.GroupLevel {
		r.checkWaits(c, s.Groups[c.Name])
		r.checkGroupType(c, s.Groups[c.Name])
	}
	c = c.withoutInvalid()
	r.checkNames(c, s)
	r.checkOverruled(c, s)
	if !NeedsDefaults(c.Level, c.Altered) {
		return r.findings
	}
	for _, t := range c.transitions(s) {
		e := edit{Transition: Transition{BuiltIn().With(t.Before), BuiltIn().With(t.After)}, names: c.alteredKeys()}
		r.checkSafeguards(e)
		r.checkSmallLimits(e)
		r.checkRetentionApplies(e, c)
	}
	return r.findings
}

// withoutInvalid leaves out the values that a broker rejects. Its error says more than a finding on them would.
func (c Change) withoutInvalid() Change {
	after := map[string]string{}
	maps.Copy(after, c.After)
	c.Altered = slices.DeleteFunc(slices.Clone(c.Altered), func(name string) bool {
		value, isSet := c.After[name]
		_, known := c.Level.Lookup(name)
		if !isSet || !known || !NeedsDefaults(c.Level, []string{name}) || c.validate(name, value) == nil {
			return false
		}
		delete(after, name)
		if before, wasSet := c.Before[name]; wasSet {
			after[name] = before
		}
		return true
	})
	c.After = after
	return c
}

func (c Change) validate(name, value string) error {
	if c.Level == config.TopicLevel {
		return config.ValidateTopic(name, value)
	}
	return config.ValidateBroker(name, value, c.Name == "")
}

// alteredKeys returns the names of the altered configs by their keys in Values.
func (c Change) alteredKeys() Values {
	names := map[string]string{}
	for _, name := range c.Altered {
		names[name] = name
	}
	return ValuesOf(c.Level, names)
}

// transitions returns the effective values before and after the change, for each broker that it affects. After a change
// to brokers, they are the values of a topic without overrides.
func (c Change) transitions(s State) (all []Transition) {
	before := ValuesOf(c.Level, c.Before)
	after := ValuesOf(c.Level, c.After)
	brokers := s.Brokers
	_, isRunning := brokers[c.Name]
	if len(brokers) == 0 || c.Level == config.BrokerLevel && c.Name != "" && !isRunning {
		brokers = map[string]Defaults{c.Name: {}} // all values are unknown
	}
	for _, id := range slices.Sorted(maps.Keys(brokers)) {
		was := brokers[id]
		next := was
		switch {
		case c.Level == config.TopicLevel:
			all = append(all, Transition{was.Effective().With(before), was.Effective().With(after)})
			continue
		case c.Name == "":
			was.Shared = before
			next.Shared = after
		case c.Name == id:
			was.Own = before
			next.Own = after
		default:
			continue
		}
		all = append(all, Transition{was.Effective(), next.Effective()})
	}
	return all
}

// An edit is a Transition in which all values are known, with the configs that the user has touched.
type edit struct {
	Transition
	// names has the user's name for each altered key, such as log.retention.hours for retention.ms.
	names Values
}

func isTrue(text string) bool { return strings.EqualFold(text, "true") }
