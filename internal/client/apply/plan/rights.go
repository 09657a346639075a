package plan

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/acl"
)

// A Right describes requests for which a plan reverses the authorizer's result. No request is in two of them. An
// exception may have a Right of its own, and super users are always excepted.
type Right struct {
	Gained     bool
	Operations []acl.Operation

	Principal        string // or acl.Everyone
	ExceptPrincipals []string
	Host             string // an address, a range, or acl.Wildcard
	ExceptHosts      []string
	Type             acl.ResourceType
	Resources        Resources
	ExceptResources  []Resources

	// Role is set if the principal gains or loses the right as a member of that role.
	Role string

	// IfOpen is set if the change depends on allow.everyone.if.no.acl.found, and the brokers hide it or disagree.
	IfOpen *bool
}

// String returns the change as a sentence.
func (r Right) String() string {
	who := r.Principal
	if who == acl.Everyone {
		who = "everyone"
	}
	who += excepting(r.ExceptPrincipals)
	if r.Host != acl.Wildcard {
		who += " from " + r.Host
	} else if len(r.ExceptHosts) > 0 {
		who += " from any host"
	}
	who += excepting(r.ExceptHosts)

	verb := "loses"
	if r.Gained {
		verb = "gains"
	}
	var operations, exceptions []string
	for _, operation := range r.Operations {
		operations = append(operations, operation.String())
	}
	for _, resources := range r.ExceptResources {
		exceptions = append(exceptions, resources.describe(r.Type))
	}
	text := fmt.Sprintf("%s %s %s on %s%s",
		who, verb, strings.Join(operations, ", "), r.Resources.describe(r.Type), excepting(exceptions))
	if r.Role != "" {
		text += " as a member of " + acl.GroupPrincipal(r.Role)
	}
	if r.IfOpen != nil {
		text += fmt.Sprintf(", if %s=%t", config.AllowEveryoneIfNoACLFound, *r.IfOpen)
	}
	return text
}

func excepting(exceptions []string) string {
	if len(exceptions) == 0 {
		return ""
	}
	return " (except " + strings.Join(exceptions, ", ") + ")"
}

func (r Resources) describe(t acl.ResourceType) string {
	noun := strings.NewReplacer("_id", " ID", "_", " ").Replace(strings.ToLower(t.String()))
	switch {
	case t == acl.Cluster:
		return "the cluster"
	case r == allResources():
		return "all " + noun + "s"
	case r.Pattern == acl.Prefixed:
		return fmt.Sprintf("%ss that start with %q", noun, r.Name)
	}
	return fmt.Sprintf("%s %q", noun, r.Name)
}

// takes reports whether an operation on a resource is lost.
func (r Right) takes(operation acl.Operation, t acl.ResourceType, name string) bool {
	return !r.Gained && r.Type == t && slices.Contains(r.Operations, operation) && r.Resources.match(name) &&
		!slices.ContainsFunc(r.ExceptResources, func(except Resources) bool { return except.match(name) })
}

// changedRights compares two sets of ACLs under each setting that the brokers may have.
func changedRights(access Access, before, after ruleSet) []Right {
	settings := acl.Config{
		SuperUsers:    access.SuperUsers,
		AllowEveryone: access.IsOpen,
		SecretTopics:  access.Checked.Authorizer.SecretTopics,
	}
	if access.IsOpen || !access.MayBeOpen {
		return compareACLs(settings, before, after)
	}
	var all []Right
	index := map[string]int{}
	for _, open := range []bool{false, true} {
		settings.AllowEveryone = open
		for _, right := range compareACLs(settings, before, after) {
			if i, inBoth := index[right.identity()]; inBoth {
				all[i].IfOpen = nil
				continue
			}
			index[right.identity()] = len(all)
			right.IfOpen = &open
			all = append(all, right)
		}
	}
	return all
}

// A ruleSet holds the ACLs before or after a plan, and whether roles apply then.
type ruleSet struct {
	acls     map[string]acl.Binding
	hasRoles bool
}

func newAuthorizer(settings acl.Config, rules ruleSet) *acl.Authorizer {
	settings.Groups = rules.hasRoles
	return acl.New(settings).Update(slices.Collect(maps.Values(rules.acls)), nil)
}

// A comparison queries two authorizers about the resources of one type.
type comparison struct {
	before, after *acl.Authorizer
	kind          acl.ResourceType
	rules         map[Resources][]acl.Binding // of both
	changed       map[Resources]bool
	members       map[string][]string // of both, by the principal of the role
}

func compareACLs(settings acl.Config, before, after ruleSet) (rights []Right) {
	both := maps.Clone(before.acls)
	maps.Copy(both, after.acls)
	ordered := names(both)
	c := comparison{before: newAuthorizer(settings, before), after: newAuthorizer(settings, after)}
	c.members = map[string][]string{}
	hasOtherMembers := map[string]bool{}
	for _, name := range ordered {
		rule := both[name]
		if _, isMembership := rule.MemberOf(); isMembership {
			c.members[rule.Name] = append(c.members[rule.Name], rule.Principal)
			hasOtherMembers[rule.Name] = hasOtherMembers[rule.Name] || before.acls[name] != after.acls[name]
		}
	}
	for c.kind = acl.Topic; acl.Operations(c.kind) != nil; c.kind++ {
		c.rules = map[Resources][]acl.Binding{}
		c.changed = map[Resources]bool{}
		for _, name := range ordered {
			rule := both[name]
			// A membership is shown as the rights that it brings, and not as the ACL that stores it.
			if _, isMembership := rule.MemberOf(); isMembership || rule.Type != c.kind {
				continue
			}
			pattern := Resources{rule.Name, rule.Pattern}
			if c.kind == acl.Cluster {
				pattern = allResources() // there is only one
			}
			c.rules[pattern] = append(c.rules[pattern], rule)
			c.changed[pattern] = c.changed[pattern] || before.acls[name] != after.acls[name] ||
				hasOtherMembers[rule.Principal] || before.hasRoles != after.hasRoles
		}
		rights = append(rights, c.byResource()...)
	}
	return rights
}

func (c comparison) byResource() []Right {
	classes := resourceClasses(slices.Collect(maps.Keys(c.rules)))
	if c.kind == acl.Cluster {
		classes[0].sample = acl.ClusterName
	}
	find := func(i int) []Right {
		var rules []acl.Binding
		changed := false
		for at := i; at != noParent; at = classes[at].parent {
			rules = append(rules, c.rules[classes[at].label]...)
			changed = changed || c.changed[classes[at].label]
		}
		if !changed {
			return nil
		}
		return c.byPrincipal(classes[i].sample, rules)
	}
	return summarize(classes, find, func(r *Right, at Resources, except []Resources) {
		r.Resources = at
		r.ExceptResources = except
	})
}

// byPrincipal takes a resource and the rules that match it.
func (c comparison) byPrincipal(resource string, rules []acl.Binding) []Right {
	rulesOf := map[string][]acl.Binding{}
	for _, rule := range rules {
		rulesOf[rule.Principal] = append(rulesOf[rule.Principal], rule)
		for _, member := range c.members[rule.Principal] {
			rulesOf[member] = append(rulesOf[member], rule)
		}
	}
	classes := principalClasses(names(rulesOf))
	find := func(i int) []Right {
		principal := classes[i].sample
		return c.byHost(resource, principal, slices.Concat(rulesOf[principal], rulesOf[acl.Everyone]))
	}
	return summarize(classes, find, func(r *Right, at string, except []string) {
		r.Principal = at
		r.ExceptPrincipals = except
	})
}

func (c comparison) byHost(resource, principal string, rules []acl.Binding) []Right {
	classes := hostClasses(rules)
	find := func(i int) []Right {
		return c.byOperation(resource, principal, acl.ParseHost(classes[i].sample))
	}
	return summarize(classes, find, func(r *Right, at string, except []string) {
		r.Host = at
		r.ExceptHosts = except
	})
}

// subject returns a client with a principal. A role is represented by a user whose token names only that role. A cluster
// without roles may have another authorizer that knows groups, so its ACLs for a group are taken at their word.
func (c comparison) subject(principal string, host acl.Host) acl.Subject {
	if role, ok := acl.GroupName(principal); ok && (c.before.GroupsEnabled() || c.after.GroupsEnabled()) {
		return acl.NewSubject("User:"+unnamed, host).WithGroups(acl.NewTokenGroups(role))
	}
	return acl.NewSubject(principal, host)
}

// byOperation returns the gains and then the losses, with one Right for each role that causes some.
func (c comparison) byOperation(resource, principal string, host acl.Host) []Right {
	who := c.subject(principal, host)
	add := func(rights []Right, operation acl.Operation, grant acl.Decision, gained bool) []Right {
		role := grant.Group()
		if acl.GroupPrincipal(role) == principal {
			role = ""
		}
		i := slices.IndexFunc(rights, func(r Right) bool { return r.Role == role })
		if i < 0 {
			i = len(rights)
			rights = append(rights, Right{Type: c.kind, Gained: gained, Role: role})
		}
		rights[i].Operations = append(rights[i].Operations, operation)
		return rights
	}
	var gains, losses []Right
	for _, operation := range acl.Operations(c.kind) {
		before := c.before.Explain(who, operation, c.kind, resource)
		after := c.after.Explain(who, operation, c.kind, resource)
		switch {
		case after.Allowed == before.Allowed:
		case after.Allowed:
			gains = add(gains, operation, after, true)
		default:
			losses = add(losses, operation, before, false)
		}
	}
	return append(gains, losses...)
}
