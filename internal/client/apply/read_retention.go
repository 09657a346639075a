package apply

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/kafka/configcheck"
)

// readRetention reads what is needed to tell which records are kept after some changes.
func (r *reader) readRetention(ctx context.Context, changes []*plan.Change) error {
	altered := map[manifest.Kind][]string{}
	for _, change := range changes {
		if change.AltersRetention() {
			altered[change.Kind] = append(altered[change.Kind], change.Name)
		}
	}
	if len(altered) == 0 {
		if slices.ContainsFunc(changes, (*plan.Change).NeedsDefaults) {
			_ = r.readDefaults(ctx) // only notes depend on them, and then assume the built-in values
		}
		return nil
	}

	err := r.readDefaults(ctx)
	switch {
	case isDenied(err):
		return r.inferDefaults(ctx, altered[manifest.Topics])
	case err != nil || len(altered[manifest.Brokers]) == 0:
		return err
	}
	return r.readAllOverrides(ctx)
}

func (r *reader) readDefaults(ctx context.Context) error {
	return r.describeBrokers(ctx, func(id string, entries []configEntry) {
		r.have.Defaults[id] = admin.DefaultsOf(entries)
	})
}

// describeBrokers calls found with the configs of each running broker.
func (c *Cluster) describeBrokers(ctx context.Context, found func(id string, entries []configEntry)) error {
	ids, err := c.brokerIDs(ctx)
	if err != nil {
		return err
	}
	for _, id := range ids {
		broker := []string{strconv.Itoa(int(id))}
		if err := describe(ctx, c.via(anyBroker), manifest.Brokers, broker, found); err != nil {
			return err
		}
	}
	return nil
}

// inferDefaults takes each broker's defaults from its description of some topics, for a user who may not describe
// brokers. The plan of such a user changes no defaults, so their layers do not matter.
func (r *reader) inferDefaults(ctx context.Context, topics []string) error {
	ids, err := r.brokerIDs(ctx)
	if err != nil {
		return err
	}
	for _, id := range ids {
		inherited := configcheck.Values{}
		err := describe(ctx, r.via(id), manifest.Topics, topics, func(_ string, entries []configEntry) {
			maps.Copy(inherited, admin.InheritedValues(entries))
		})
		if err != nil {
			return err
		}
		r.have.Defaults[strconv.Itoa(int(id))] = configcheck.Defaults{Static: inherited}
	}
	return nil
}

// readAllOverrides reads all topics, because a default also applies to those that the files do not have.
func (r *reader) readAllOverrides(ctx context.Context) error {
	visible, err := admin.Topics(ctx, r.via(r.broker))
	if err != nil {
		return err
	}
	r.markInternal(visible)
	err = describe(ctx, r.via(anyBroker), manifest.Topics, names(visible), func(name string, entries []configEntry) {
		own := overrides(manifest.Key{Kind: manifest.Topics, Name: name}, entries)
		r.have.Overrides[name] = plan.ValuesOf(manifest.Topics, own)
	})
	if err == nil {
		err = admin.CheckAllTopicsVisible(ctx, r.via(r.broker))
	}
	if isDenied(err) {
		r.have.MayHideTopics = true
		return nil
	}
	return err
}

// readGroupUses reads the types of the groups whose configs change, and the retention of their topics.
func (r *reader) readGroupUses(ctx context.Context, changes []*plan.Change) {
	altered := map[string][]string{}
	for _, change := range changes {
		if change.Kind == manifest.Groups && len(change.Set) > 0 {
			altered[change.Name] = change.Set
		}
	}
	r.have.GroupUses = r.admin().GroupsToCheck(ctx, altered)
}
