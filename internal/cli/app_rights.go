package cli

import (
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/security/acl"
)

// appRights are what an application does. A name that ends in * is a prefix.
type appRights struct {
	produce, consume, groups, transactionalIDs []string
}

// groupsOf gives a consumer without --group the group with its own name.
func (r appRights) groupsOf(app string) []string {
	if len(r.groups) == 0 && len(r.consume) > 0 {
		return []string{app}
	}
	return r.groups
}

// bindings returns the fewest ACLs that allow these activities. Read and Write imply Describe, and Write on a topic
// also allows idempotence and registering the topic's schemas.
func (r appRights) bindings(app string) (all []acl.Binding, _ error) {
	for _, grant := range []struct {
		flag      string
		names     []string
		resource  acl.ResourceType
		operation acl.Operation
	}{
		{"--produce", r.produce, acl.Topic, acl.Write},
		{"--consume", r.consume, acl.Topic, acl.Read},
		{"--group", r.groupsOf(app), acl.Group, acl.Read},
		{"--transactional-id", r.transactionalIDs, acl.TransactionalID, acl.Write},
	} {
		for _, name := range grant.names {
			b := acl.Binding{
				Type:       grant.resource,
				Name:       name,
				Pattern:    acl.Literal,
				Principal:  "User:" + app,
				Host:       acl.Wildcard,
				Operation:  grant.operation,
				Permission: acl.Allow,
			}
			prefix, isPrefix := strings.CutSuffix(name, "*")
			if name == "" || name != strings.TrimSpace(name) || strings.Contains(prefix, "*") {
				return nil, command.UsageErrorf("invalid %s %q: expected a name, or a prefix followed by *",
					grant.flag, name)
			}
			if isPrefix && prefix != "" {
				b.Name = prefix
				b.Pattern = acl.Prefixed
			}
			all = append(all, b)
		}
	}
	return all, nil
}

// groupIn returns the first group that the ACLs allow an application by its whole name, or "".
func groupIn(bindings []acl.Binding, app string) string {
	for _, b := range bindings {
		isOneGroup := b.Pattern == acl.Literal && b.Name != acl.Wildcard
		if isOneGroup && b.Principal == "User:"+app && allowsGroup(b) {
			return b.Name
		}
	}
	return ""
}

func allowsGroup(b acl.Binding) bool {
	return b.Type == acl.Group && b.Permission == acl.Allow && b.Operation == acl.Read
}
