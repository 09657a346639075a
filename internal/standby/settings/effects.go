package settings

import (
	"context"
	"errors"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/plan"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/security/acl"
)

// This file finds what clients lose or gain when they move from the source to this cluster.

// Promoted describes the topics of a promotion as this cluster's metadata has them. A failover uses no request for
// that, because some of the cluster's brokers may hang.
type Promoted struct {
	Topics []string
	// Configs returns the effective configs of a topic.
	Configs func(topic string) map[string]string
	ACLs    []acl.Binding
}

// StoredEffects returns the effects of a promotion as of the last Sync. It does not contact the source, whose ACLs the
// inventory has only as digests. So the rights are only what the cluster's own ACLs change.
func StoredEffects(ctx context.Context, cfg Config, p Promoted) (effects standbyop.Effects, err error) {
	r := newRun(cfg, true)
	if r.inventory, err = loadInventory(ctx, r.Store); err != nil {
		return effects, err
	}
	copied := filter(p.ACLs, func(b acl.Binding) bool { return !r.inventory.has(aclKind+own, aclItem(b)) })
	return r.effects(p, copied, p.ACLs)
}

// CurrentEffects returns the effects that a promotion would have after a Sync.
func CurrentEffects(ctx context.Context, cfg Config, p Promoted) (effects standbyop.Effects, err error) {
	r := newRun(cfg, true)
	if err := r.begin(ctx); err != nil {
		return effects, err
	}
	if err := r.copyConfigs(ctx); err != nil {
		return effects, err
	}
	if r.Authorizer == nil { // a warning says that every client has every right here
		return r.effects(p, nil, nil)
	}
	source, err := adminOf(r.Source).ListACLs(ctx)
	if errors.Is(err, admin.ErrNoAuthorizer) { // Sync warns of that too
		return r.effects(p, nil, nil)
	}
	r.plannedACLs = p.ACLs
	if err == nil && r.copiesACLs() {
		err = r.followACLs(ctx)
	}
	if err != nil {
		effects, _ = r.effects(p, nil, nil) // the losses are known without the ACLs
		return effects, err
	}
	return r.effects(p, source, r.plannedACLs)
}

func (r *run) effects(p Promoted, source, local []acl.Binding) (effects standbyop.Effects, _ error) {
	for _, topic := range p.Topics {
		if uncopied := r.inventory.uncopied[topic]; len(uncopied) > 0 {
			here := p.Configs(topic)
			effects.Losses = append(effects.Losses, lossesOf(topic, overlay(here, uncopied), here)...)
		}
	}
	s, err := r.scope()
	if err != nil {
		return effects, err
	}
	concernsClients := func(b acl.Binding) bool { return !isAdministrative(b) && !stopsWrites(b) && s.includes(b) }
	effects.Rights = r.changedRights(filter(source, concernsClients), filter(local, concernsClients))
	return effects, nil
}

func (r *run) changedRights(before, after []acl.Binding) (rights []string) {
	if r.Authorizer == nil || maps.Equal(setOf(before), setOf(after)) {
		return nil
	}
	for _, right := range plan.ChangedRights(*r.Authorizer, before, after) {
		rights = append(rights, right.String())
	}
	return rights
}

// Shortens reports whether a topic with some effective configs would delete records sooner with some overrides.
func Shortens(configs, overrides map[string]string) bool {
	return len(plan.TopicLosses(configs, overlay(configs, overrides))) > 0
}

func lossesOf(topic string, before, after map[string]string) (losses []standbyop.Loss) {
	records := plan.TopicLosses(before, after)
	for _, key := range slices.Sorted(maps.Keys(records)) {
		losses = append(losses,
			standbyop.Loss{Topic: topic, Records: records[key], Config: key, Before: before[key], After: after[key]})
	}
	return losses
}

// overlay returns configs with the values of the overrides that a standby can copy, except for empty values.
func overlay(configs, overrides map[string]string) map[string]string {
	merged := map[string]string{}
	maps.Copy(merged, configs)
	for key, value := range overrides {
		if value != "" && IsCopiedConfig(key) {
			merged[key] = value
		}
	}
	return merged
}
