package configcheck

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// A Damage collects the losses that one change causes, in all topics and on all brokers.
type Damage struct {
	level                    config.Level
	records, configs, topics map[string]bool
}

// NewDamage returns the empty Damage of a change at a level.
func NewDamage(level config.Level) *Damage {
	return &Damage{level: level, records: map[string]bool{}, configs: map[string]bool{}, topics: map[string]bool{}}
}

// Add adds the losses of a topic with a label such as "topic orders", or of a broker if the label is "".
func (d *Damage) Add(label string, lost []Loss) {
	for _, l := range lost {
		d.records[l.records] = true
		d.configs[nameAt(d.level, l.config)] = true
		if label != "" {
			d.topics[label] = true
		}
	}
}

// Records describes what can be deleted.
func (d *Damage) Records() string {
	text := strings.Join(slices.Sorted(maps.Keys(d.records)), ", and ")
	if d.level == config.BrokerLevel && len(d.topics) > 0 {
		text += " in " + abridged(slices.Sorted(maps.Keys(d.topics)))
	}
	return text
}

// Text returns the text of the finding. remark returns what follows the name of each config that causes a loss.
func (d *Damage) Text(remark func(name string) string) string {
	causes := slices.Sorted(maps.Keys(d.configs))
	for i, name := range causes {
		causes[i] += remark(name)
	}
	return fmt.Sprintf("the change of %s can delete %s", strings.Join(causes, " and "), d.Records())
}

// abridged joins the first few items of a list.
func abridged(items []string) string { return human.List(items, 5) }

// HiddenTopics is the label of the topics whose overrides WorstOverrides stands for.
const HiddenTopics = "topics that the user may not describe"

// WorstOverrides returns the overrides of two topics, of which one loses records after any harmful change of a default.
// The first is subject to every default limit, and the second to every default policy.
func WorstOverrides() []Values {
	return []Values{{cleanupPolicy: "compact,delete"}, {retentionMs: "1"}}
}

func (r *report) checkLosses(c Change, s State) {
	if c.Creates || !AltersRetention(c.Level, c.Altered) {
		return
	}
	if s.Unreadable != nil {
		r.add(finding.Bad, c.Altered[0], "the change of %s may delete records; the present values cannot be read: %v",
			strings.Join(c.Altered, " and "), s.Unreadable)
		return
	}
	d := NewDamage(c.Level)
	remarks := map[string]string{}
	add := func(label string, t Transition, lost []Loss) {
		d.Add(label, lost)
		for _, l := range lost {
			remarks[nameAt(c.Level, l.config)] = t.fromTo(l.config)
		}
	}
	for _, t := range c.transitions(s) {
		if c.Level == config.TopicLevel {
			add("", t, t.TopicLosses(!s.Topics[c.Name].Internal))
			continue
		}
		add("", t, t.BrokerLosses())
		inherit := func(label string, topic Topic) {
			own := Transition{t.Before.With(topic.Overrides), t.After.With(topic.Overrides)}
			add(label, own, own.TopicLosses(!topic.Internal))
		}
		for name, topic := range s.Topics {
			inherit("topic "+name, topic)
		}
		if s.MayHideTopics {
			for _, worst := range WorstOverrides() {
				inherit(HiddenTopics, Topic{Overrides: worst})
			}
		}
	}
	if len(remarks) > 0 {
		first := slices.Min(slices.Collect(maps.Keys(remarks)))
		r.add(finding.Bad, first, "%s", d.Text(func(name string) string { return remarks[name] }))
	}
}

// fromTo returns a remark such as " from 7 days to 30 ms", or "" if a value is unknown.
func (t Transition) fromTo(key string) string {
	before, wasKnown := t.Before[key]
	after, isKnown := t.After[key]
	if !wasKnown || !isKnown {
		return ""
	}
	return " from " + readable(key, before) + " to " + readable(key, after)
}
