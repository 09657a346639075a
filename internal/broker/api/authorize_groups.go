package api

import (
	"fmt"
	"log/slog"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/text/finding"
)

// This file reports groups of users (roles) in the audit log and in the node's health. Package acl evaluates them.

// GroupsOf returns the names of a subject's groups. It returns nil if groups are disabled or y is nil.
func (y *Authorizer) GroupsOf(who acl.Subject) []string {
	if y == nil {
		return nil
	}
	return y.current().GroupsOf(who)
}

// maxAuditedGroups limits the groups in one line of the audit log, which a denied client writes at each attempt.
const maxAuditedGroups = 20

// appendGroups adds to an audit line the group whose ACL has decided. A denial also gets the subject's groups, since an
// operator cannot otherwise see which groups a token had.
func (y *Authorizer) appendGroups(attrs []slog.Attr, d acl.Decision, who acl.Subject) []slog.Attr {
	if group := d.Group(); group != "" {
		attrs = append(attrs, slog.String("group", group))
	}
	if d.Allowed {
		return attrs
	}
	groups := y.GroupsOf(who)
	if len(groups) > 0 {
		attrs = append(attrs, slog.Any("groups", groups[:min(len(groups), maxAuditedGroups)]))
	}
	if len(groups) > maxAuditedGroups {
		attrs = append(attrs, slog.Int("moreGroups", len(groups)-maxAuditedGroups))
	}
	return attrs
}

// groupACLs counts the ACLs that concern groups, so that a health check need not scan all ACLs.
type groupACLs struct{ memberships, grants, denials int }

// count adds delta to the counter of each binding.
func (g *groupACLs) count(all []acl.Binding, delta int) {
	for i := range all {
		_, isMembership := all[i].MemberOf()
		_, isForGroup := acl.GroupName(all[i].Principal)
		switch {
		case isMembership:
			g.memberships += delta
		case all[i].DeniesGroup():
			g.denials += delta
		case isForGroup:
			g.grants += delta
		}
	}
}

// GroupProblems reports ACLs for groups that do not act as they read. The controller cannot prevent these states: a
// node's properties can enable groups after a denial was stored, and a restored cluster or a standby can lack the
// property. hasClaim specifies whether the node reads groups from tokens.
func (y *Authorizer) GroupProblems(hasClaim bool) []condition.Part {
	y.current() // updates the index
	index := y.index.Load()
	enabled := index.acl.GroupsEnabled()
	part := condition.Part{Kind: condition.Authorizer, Name: "roles", State: condition.Degraded}
	switch {
	case enabled && index.groups.denials > 0:
		part.Cause = fmt.Sprintf("ACLs deny groups (%d in all); a member whose group comes from an OAuth token "+
			"escapes them with a delegation token, a connector or a view", index.groups.denials)
		part.Fix = fmt.Sprintf("replace each denial for a Group: principal by denials for users; %s shows them",
			finding.Ottla("acl list"))
	// Without any source of members, the ACLs are leftovers from another product, and were never meant to act here.
	case !enabled && index.groups.grants > 0 && (index.groups.memberships > 0 || hasClaim):
		part.Cause = fmt.Sprintf("the ACLs for groups have no effect, because %s is false", config.OttlaACLGroupsEnable)
		part.Fix = fmt.Sprintf("set the cluster-wide config %s=true, or delete the ACLs for groups",
			config.OttlaACLGroupsEnable)
	default:
		return nil
	}
	return []condition.Part{part}
}
