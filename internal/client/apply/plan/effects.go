package plan

import "ottla.dev/ottla/internal/security/acl"

// This file lets the plans of standbys, which have no manifest, judge a change as `ottla apply` does.

// ChangedRights returns the rights that differ between two sets of ACLs.
func ChangedRights(settings acl.Config, before, after []acl.Binding) []Right {
	byName := func(rules []acl.Binding) map[string]acl.Binding {
		named := make(map[string]acl.Binding, len(rules))
		for _, rule := range rules {
			named[rule.String()] = rule
		}
		return named
	}
	return compareACLs(settings, ruleSet{byName(before), settings.Groups}, ruleSet{byName(after), settings.Groups})
}
