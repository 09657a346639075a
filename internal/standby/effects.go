package standby

import (
	"context"
	"fmt"

	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/standby/settings"
)

// This file adds two effects to the plan of a promotion: records that this cluster will delete sooner than the source,
// and rights that clients gain or lose here.
//
// Say the source keeps a week, and the standby was created with `--topic-config retention.ms=3600000`. A mirror applies
// no retention of its own, so nothing happens until the promotion, perhaps months later, which would delete all but the
// last hour. Such a promotion is rejected unless the user accepts the loss.

// previewEffects computes the effects from the source's current settings. It is for a switch-over, the planned kind of
// promotion, in which the source still works. `ottla standby promote` first requests a plan with Preview, so that it
// can give up over a loss before it has stopped the source's writes.
func (p *promotion) previewEffects(ctx context.Context, plan *standbyop.PromotePlan) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	var err error
	// This is a dry run of copying the settings, so it needs all mirrors of the standby. p.mirrors() has only the
	// mirrors that the request promotes, and the others would be taken for this cluster's own topics.
	cfg := p.settingsConfig(where(p.topics(), topic.isMirror))
	plan.Effects, err = settings.CurrentEffects(ctx, cfg, p.promotedSettings())
	if err != nil { // only a warning, because checkEffects still precedes the execution
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("the plan may lack changes of rights or retention: %v", err))
	}
}

// checkEffects adds the effects as of the last copy of the settings, so it works without the source. It rejects an
// execution with losses or an excess of rights that the request has not accepted.
func (p *promotion) checkEffects(ctx context.Context, plan *standbyop.PromotePlan) (err error) {
	plan.Effects, err = settings.StoredEffects(ctx, p.settingsConfig(p.mirrors()), p.promotedSettings())
	if err != nil {
		return err
	}
	if p.req.Execute && p.req.Refuses(plan.Effects) {
		return invalidf("%s; add --keep-retention to keep the source's values, or --accept-loss", plan.Refusal())
	}
	if p.req.Execute && p.req.RefusesRights(plan.Effects) {
		return invalidf("%s; correct that, or add --accept-rights", plan.RightsRefusal())
	}
	return nil
}

// promotedSettings returns the topics that the request promotes, with this cluster's configs and ACLs.
func (p *promotion) promotedSettings() settings.Promoted {
	return settings.Promoted{Topics: namesOf(p.mirrors()), Configs: p.effectiveConfigs, ACLs: p.localACLs()}
}

// effectiveConfigs returns a topic's configs in this cluster, including the defaults. It does no I/O.
func (s *Service) effectiveConfigs(topic string) map[string]string {
	overrides := s.broker.Image().Config(image.ConfigResource{Type: image.TopicConfig, Name: topic})
	configs := map[string]string{}
	for _, entry := range s.cfg.Node.CurrentSettings().TopicEntries(overrides) {
		// Leave out a config without a value. The comparison of retention treats a missing cleanup.policy as unknown,
		// but an empty string as a policy that neither deletes nor compacts.
		if !entry.Null {
			configs[entry.Name] = entry.Value
		}
	}
	return configs
}

func (s *Service) localACLs() (all []acl.Binding) {
	for r := range s.broker.Image().ACLs() {
		all = append(all, acl.FromRecord(r))
	}
	return all
}

// authorizer returns the config of the broker's authorizer, or nil if it has none.
func (s *Service) authorizer() *acl.Config {
	a, found := s.cfg.Node.CurrentSettings().Authorizer()
	if !found {
		return nil
	}
	return &acl.Config{SuperUsers: a.SuperUsers, AllowEveryone: a.AllowEveryone, Groups: a.Groups}
}
