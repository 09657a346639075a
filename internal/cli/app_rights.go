package cli

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/security/acl"
)

// appRights are what an application does. A name that ends in * is a prefix.
type appRights struct {
	produce, consume, groups, transactionalIDs []string
	// streams has the IDs of stream processing applications, and internalTopics their changelogs and repartition topics.
	streams, internalTopics []string
}

// A grant allows operations on the resources that a flag names.
type grant struct {
	flag       string
	names      []string
	resource   acl.ResourceType
	operations []acl.Operation
}

// namesGroups reports whether the flags name a group, so that the default does not apply.
func (r appRights) namesGroups() bool { return len(r.groups)+len(r.streams) > 0 }

// groupsOf gives a consumer without --group the group with its own name.
func (r appRights) groupsOf(app string) []string {
	if !r.namesGroups() && len(r.consume) > 0 {
		return []string{app}
	}
	return r.groups
}

// bindings returns the fewest ACLs that allow these activities. Read and Write imply Describe, and Write on a topic
// also allows idempotence and registering the topic's schemas.
func (r appRights) bindings(app string) (all []acl.Binding, _ error) {
	ofStreams, err := r.streamsGrants()
	if err != nil {
		return nil, err
	}
	grants := append([]grant{
		{"--produce", r.produce, acl.Topic, []acl.Operation{acl.Write}},
		{"--consume", r.consume, acl.Topic, []acl.Operation{acl.Read}},
		{"--group", r.groupsOf(app), acl.Group, []acl.Operation{acl.Read}},
		{"--transactional-id", r.transactionalIDs, acl.TransactionalID, []acl.Operation{acl.Write}},
	}, ofStreams...)
	for _, g := range grants {
		for _, name := range g.names {
			b := acl.Binding{
				Type:       g.resource,
				Name:       name,
				Pattern:    acl.Literal,
				Principal:  "User:" + app,
				Host:       acl.Wildcard,
				Permission: acl.Allow,
			}
			prefix, isPrefix := strings.CutSuffix(name, "*")
			if name == "" || name != strings.TrimSpace(name) || strings.Contains(prefix, "*") {
				return nil, command.UsageErrorf("invalid %s %q: expected a name, or a prefix followed by *",
					g.flag, name)
			}
			if isPrefix && prefix != "" {
				b.Name = prefix
				b.Pattern = acl.Prefixed
			}
			for _, operation := range g.operations {
				b.Operation = operation
				if !slices.Contains(all, b) {
					all = append(all, b)
				}
			}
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
