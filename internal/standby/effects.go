package standby

import (
	"context"
	"fmt"

	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/standby/settings"
)

// A mirror has no retention of its own, so `--topic-config retention.ms=...` deletes nothing until the promotion, which
// may be months later. This file adds such losses to the plan of a promotion, with the rights that change.

// previewEffects is for the first plan of a switch-over, which decides whether the source's writes are stopped at all.
func (p *promotion) previewEffects(ctx context.Context, plan *standbyop.PromotePlan) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	var err error
	plan.Effects, err = settings.CurrentEffects(ctx, p.settingsConfig(where(p.topics(), topic.isMirror)), p.promoted())
	if err != nil { // checkEffects still precedes the execution
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("the plan may lack changes of rights or retention: %v", err))
	}
}

// checkEffects adds the effects as of the last copy of the settings, and rejects an execution that must not have them.
func (p *promotion) checkEffects(ctx context.Context, plan *standbyop.PromotePlan) (err error) {
	if plan.Effects, err = settings.StoredEffects(ctx, p.settingsConfig(p.mirrors()), p.promoted()); err != nil {
		return err
	}
	if p.req.Execute && p.req.Refuses(plan.Effects) {
		return invalidf("%s; add --keep-retention to keep the source's values, or --accept-loss", plan.Refusal())
	}
	return nil
}

func (p *promotion) promoted() settings.Promoted {
	return settings.Promoted{Topics: namesOf(p.mirrors()), Configs: p.effectiveConfigs, ACLs: p.localACLs()}
}

func (s *Service) effectiveConfigs(topic string) map[string]string {
	overrides := s.broker.Image().Config(image.ConfigResource{Type: image.TopicConfig, Name: topic})
	configs := map[string]string{}
	for _, entry := range s.cfg.Node.CurrentSettings().TopicEntries(overrides) {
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

// authorizer returns nil if the broker has none.
func (s *Service) authorizer() *acl.Config {
	a, found := s.cfg.Node.CurrentSettings().Authorizer()
	if !found {
		return nil
	}
	return &acl.Config{SuperUsers: a.SuperUsers, AllowEveryone: a.AllowEveryone}
}
