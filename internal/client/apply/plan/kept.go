package plan

import (
	"maps"
	"slices"

	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/configcheck"
)

// This file compares what each topic keeps now with what it keeps after each step of a plan. It does so for every
// broker, because their defaults can differ and a partition can move to any of them.

// AltersRetention reports whether a change writes or removes a config that decides which existing records are kept.
func (c *Change) AltersRetention() bool {
	updatesTopic := c.Kind == manifest.Topics && c.Action == Update
	return (updatesTopic || c.Kind == manifest.Brokers) &&
		configcheck.AltersRetention(c.Kind.Level(), slices.Concat(c.Set, c.Unset))
}

// A step is the effective values after a change. The first of a sequence has the present values, and no change.
type step struct {
	change *Change
	values configcheck.Values
}

func transition(before, after configcheck.Values) configcheck.Transition {
	return configcheck.Transition{Before: before, After: after}
}

// A damage collects the losses that one change causes.
type damage struct {
	*configcheck.Damage
	// lasts is false if later changes of the plan restore all limits.
	lasts bool
}

type damages map[*Change]*damage

func (all damages) add(c *Change, topic string, lost []configcheck.Loss, lasts bool) {
	if len(lost) == 0 {
		return
	}
	if all[c] == nil {
		all[c] = &damage{Damage: configcheck.NewDamage(c.Kind.Level())}
	}
	all[c].Add(topic, lost)
	all[c].lasts = all[c].lasts || lasts
}

// compareRetention orders the changes to retention, and marks those that can delete records.
func (p *planner) compareRetention() {
	changes := map[manifest.Key]*Change{}
	for _, c := range p.Changes {
		if c.AltersRetention() || c.Kind == manifest.Topics {
			changes[c.Key] = c
		}
	}
	if !slices.ContainsFunc(p.Changes, (*Change).AltersRetention) {
		return
	}

	found := damages{}
	brokers := p.defaultSteps(changes)
	for _, steps := range brokers {
		found.addSteps("", steps, configcheck.Transition.BrokerLosses)
	}
	for _, topic := range p.keepers(changes) {
		topic.order(brokers)
		for _, defaults := range brokers {
			found.addSteps(topic.label, topic.steps(defaults), topic.losses)
		}
	}
	for _, c := range p.Changes {
		if d := found[c]; d != nil {
			p.reportDamage(c, d)
		}
	}
}

// addSteps attributes to each change the losses that it adds, compared with the present values.
func (all damages) addSteps(topic string, steps []step, losses func(configcheck.Transition) []configcheck.Loss) {
	now := steps[0].values
	lasts := len(losses(transition(now, steps[len(steps)-1].values))) > 0
	for i, s := range steps[1:] {
		if len(losses(transition(steps[i].values, s.values))) > 0 {
			all.add(s.change, topic, losses(transition(now, s.values)), lasts)
		}
	}
}

// defaultSteps orders the changes to brokers, and returns the distinct sequences of defaults that brokers go through.
func (p *planner) defaultSteps(changes map[manifest.Key]*Change) (all [][]step) {
	brokers := p.have.Defaults
	if len(brokers) == 0 {
		brokers = map[string]configcheck.Defaults{"": {}} // all values are unknown
	}
	shared := changes[manifest.Key{Kind: manifest.Brokers, Name: manifest.DefaultBroker}]
	for _, id := range names(brokers) {
		layers := brokers[id]
		steps := []step{{values: layers.Effective()}}
		take := func(c *Change, layer *configcheck.Values, phase Phase) {
			if c != nil {
				c.Phase = phase
				*layer = ValuesOf(manifest.Brokers, p.want.Brokers[c.Name])
				steps = append(steps, step{c, layers.Effective()})
			}
		}
		own := changes[manifest.Key{Kind: manifest.Brokers, Name: id}]
		if own != nil && configcheck.AltersRetention(config.BrokerLevel, own.Unset) {
			take(shared, &layers.Shared, alterDefaults)
			take(own, &layers.Own, brokersInherit)
		} else {
			take(own, &layers.Own, brokersOverride)
			take(shared, &layers.Shared, alterDefaults)
		}

		same := func(a, b step) bool { return a.change == b.change && maps.Equal(a.values, b.values) }
		if !slices.ContainsFunc(all, func(other []step) bool { return slices.EqualFunc(steps, other, same) }) {
			all = append(all, steps)
		}
	}
	return all
}

// A keeper is a topic that exists before and after the plan.
type keeper struct {
	label         string
	before, after configcheck.Values // its overrides
	change        *Change            // nil if they stay
	needsHistory  bool
}

func (p *planner) keepers(changes map[manifest.Key]*Change) (all []keeper) {
	overrides := maps.Clone(p.have.Overrides)
	for name, topic := range p.have.Topics {
		if _, known := overrides[name]; !known {
			overrides[name] = ValuesOf(manifest.Topics, topic.Config)
		}
	}
	for name, before := range overrides {
		k := keeper{label: "topic " + name, before: before, needsHistory: p.have.Internal[name] == ""}
		switch c := changes[manifest.Key{Kind: manifest.Topics, Name: name}]; {
		case c == nil:
		case c.Action == Delete:
			continue
		case c.AltersRetention():
			k.change = c
			k.after = ValuesOf(manifest.Topics, p.want.Topics[name].Config)
		}
		all = append(all, k)
	}

	if p.have.MayHideTopics {
		for _, worst := range configcheck.WorstOverrides() {
			all = append(all, keeper{label: configcheck.HiddenTopics, before: worst, needsHistory: true})
		}
	}
	return all
}

func (k keeper) losses(t configcheck.Transition) []configcheck.Loss {
	return t.TopicLosses(k.needsHistory)
}

// steps returns the effective values that the topic goes through on a broker.
func (k keeper) steps(defaults []step) []step {
	overrides := k.before
	steps := []step{{values: defaults[0].values.With(overrides)}}
	if k.change != nil && k.change.Phase == updateTopics {
		overrides = k.after
		steps = append(steps, step{k.change, defaults[0].values.With(overrides)})
	}
	for _, s := range defaults[1:] {
		steps = append(steps, step{s.change, s.values.With(overrides)})
	}
	if k.change != nil && k.change.Phase == topicsInherit {
		steps = append(steps, step{k.change, defaults[len(defaults)-1].values.With(k.after)})
	}
	return steps
}

// order moves the topic's change after those of the defaults if it would otherwise, for a moment, keep less than both
// now and in the end.
func (k keeper) order(brokers [][]step) {
	if k.change == nil {
		return
	}
	for _, defaults := range brokers {
		steps := k.steps(defaults)
		dips := func(s step) bool {
			return len(k.losses(transition(steps[0].values, s.values))) > 0 &&
				len(k.losses(transition(steps[len(steps)-1].values, s.values))) > 0
		}
		if slices.ContainsFunc(steps, dips) {
			k.change.Phase = topicsInherit
		}
	}
}

func (p *planner) reportDamage(c *Change, d *damage) {
	c.Loss = d.Records()
	text := d.Text(func(name string) string {
		if slices.Contains(c.Unset, name) {
			return " (which the files omit)"
		}
		return ""
	})
	if !d.lasts {
		text += ", until the rest of the plan is done; " +
			"to avoid that, add overrides in one run and remove others in the next"
	}
	p.risk(c.Key, "%s", text)
}
