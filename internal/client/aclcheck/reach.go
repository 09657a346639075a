package aclcheck

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/text/finding"
)

// This file finds the access that a new ACL gives beyond its purpose, and the access that remains after a removal.

func (c *checker) checkReach(b acl.Binding) {
	if b.Permission != acl.Allow || slices.Contains(c.Authorizer.SuperUsers, b.Principal) {
		return
	}
	switch b.Principal {
	case acl.Everyone:
		c.add(finding.Risk, b.Principal, "%s to every user: %s", BecomesOpen, b.String())
	case anonymous:
		c.add(finding.Risk, b.Principal, "%s to every client that does not log in: %s", BecomesOpen, b.String())
	}
	if b.Type == acl.Cluster && slices.Contains(operationsOf(b), acl.Alter) {
		c.add(finding.Warn, b.Principal,
			"ALTER on the cluster lets %s change all ACLs and passwords, and so gain any right", b.Principal)
	}
	if mayReachServices(b) {
		c.checkServiceTopics(b)
	}
}

// mayReachServices reports whether an ACL can cover a service's topic by accident. SQL's users are given the prefix
// _ottla_sql on purpose.
func mayReachServices(b acl.Binding) bool {
	return b.Type == acl.Topic && b.Permission == acl.Allow &&
		(b.IsForAll() || b.Pattern == acl.Prefixed && !strings.HasPrefix(b.Name, admin.SQLCatalogName))
}

func (c *checker) checkServiceTopics(b acl.Binding) {
	who := acl.NewSubject(b.Principal, acl.SampleHost(b.Host))
	harmful := slices.DeleteFunc(slices.Clone(operationsOf(b)), func(op acl.Operation) bool {
		return op == acl.Describe || op == acl.DescribeConfigs || op == acl.Create
	})
	var reached []string
	for _, topic := range slices.Sorted(maps.Keys(c.ServiceTopics)) {
		isAllowed := func(op acl.Operation) bool { return c.after.Allows(who, op, acl.Topic, topic) }
		if topic == b.Name || !covers(b, topic) || !slices.ContainsFunc(harmful, isAllowed) {
			continue
		}
		if c.ServiceTopics[topic].IsSecret() {
			topic += " (which holds the connectors' secrets)"
		}
		reached = append(reached, topic)
	}
	if len(reached) == 0 {
		return
	}
	scope := "all topics"
	if b.Pattern == acl.Prefixed {
		scope = fmt.Sprintf("the topics that start with %q", b.Name)
	}
	c.add(finding.Warn, b.Principal, "the rights of %s to %s include internal topics of the services: %s; "+
		"name the topics more narrowly, or deny the internal topics", b.Principal, scope, strings.Join(reached, ", "))
}

func (c *checker) checkRemoval(b acl.Binding) {
	if _, isMembership := b.MemberOf(); isMembership {
		for _, right := range c.ACLs {
			if right.Principal == b.Name && right.Permission == acl.Allow {
				right.Principal = b.Principal
				c.checkRemaining(right)
			}
		}
		return
	}
	// If the cluster allows everyone a resource without ACLs, the removal of the last ACL opens the resource.
	if c.Authorizer.AllowEveryone && !isCovered(c.after, b) {
		c.add(finding.Risk, acl.Everyone, "%s to every user: no ACL covers %s %s %q any more, "+
			"and allow.everyone.if.no.acl.found is set", BecomesOpen, b.Pattern, b.Type, b.Name)
	} else if b.Permission == acl.Allow {
		c.checkRemaining(b)
		c.checkRemainingSecrets(b)
	} else {
		c.checkUncovered(b)
	}
}

// checkRemainingSecrets names the secret topics that a principal keeps without its ACL for all topics. The controller
// may have stored a literal ACL beside that one.
func (c *checker) checkRemainingSecrets(lost acl.Binding) {
	if lost.Type != acl.Topic || !lost.IsForAll() {
		return
	}
	for _, lost.Name = range c.Authorizer.SecretTopics {
		c.checkRemaining(lost)
	}
}

// checkUncovered names the access that a deny ACL has prevented until its removal. An operator who removes all ACLs of a
// topic means to close it, but a prefixed allow ACL then applies.
func (c *checker) checkUncovered(deny acl.Binding) {
	principals := []string{deny.Principal}
	if deny.Principal == acl.Everyone {
		for _, user := range c.users {
			principals = append(principals, "User:"+user)
		}
	}
	for _, principal := range principals {
		for _, op := range operationsOf(deny) {
			d := c.after.Explain(acl.NewSubject(principal, acl.SampleHost(deny.Host)), op, deny.Type, sampleOf(deny))
			if d.Allowed && d.Binding != nil {
				c.add(finding.Warn, principal, "without the deny ACL, %s gains access to %s %s %q: %s",
					principal, deny.Pattern, deny.Type, deny.Name, d.String())
			}
		}
	}
}

// checkRemaining names what still gives a principal the right that it is meant to lose.
func (c *checker) checkRemaining(lost acl.Binding) {
	hosts := []acl.Host{acl.SampleHost(lost.Host)}
	if lost.Host == acl.Wildcard {
		hosts = append(hosts, c.hosts...)
	}
	for _, host := range hosts {
		for _, op := range operationsOf(lost) {
			d := c.after.Explain(acl.NewSubject(lost.Principal, host), op, lost.Type, sampleOf(lost))
			if !d.Allowed || c.isReplacement(lost.Principal, d) {
				continue
			}
			why := d.String()
			if role := d.Group(); role != "" && d.Binding.Principal != lost.Principal {
				why += ", and " + lost.Principal + " is a member"
			}
			c.add(finding.Note, lost.Principal, "%s keeps access to %s %s %q: %s",
				lost.Principal, lost.Pattern, lost.Type, lost.Name, why)
		}
	}
}

// isReplacement reports whether the same change adds the ACL or the membership that allows a request.
func (c *checker) isReplacement(principal string, d acl.Decision) bool {
	return d.Binding != nil &&
		(slices.Contains(c.Added, *d.Binding) || slices.Contains(c.Added, acl.Membership(principal, d.Group())))
}

func operationsOf(b acl.Binding) []acl.Operation {
	if b.Operation == acl.All {
		return acl.Operations(b.Type)
	}
	return []acl.Operation{b.Operation}
}

// sampleOf returns a name that an ACL covers, and that no narrower ACL covers.
func sampleOf(b acl.Binding) string {
	switch {
	case b.Type == acl.Cluster:
		return acl.ClusterName
	case b.Pattern == acl.Prefixed:
		return b.Name + "\x00"
	}
	return b.Name
}

func hostsIn(bindings []acl.Binding) (hosts []acl.Host) {
	seen := map[string]bool{acl.Wildcard: true}
	for _, b := range bindings {
		if !seen[b.Host] {
			seen[b.Host] = true
			hosts = append(hosts, acl.SampleHost(b.Host))
		}
	}
	return hosts
}
