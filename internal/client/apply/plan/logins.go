package plan

import (
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/aclcheck"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/acl"
)

// No request tells as whom nodes and services log in. This file infers it from what they must be allowed to do: a node
// needs ClusterAction, and a service writes to its own topics.

// A policy is an authorizer together with a sample of each class of hosts.
type policy struct {
	authorizer *acl.Authorizer
	hosts      []class[string]
}

func newPolicy(settings acl.Config, rules []acl.Binding) policy {
	return policy{authorizer: acl.New(settings).Update(rules, nil), hosts: hostClasses(rules)}
}

// allows reports whether a request is allowed from some host. A client does not know which addresses brokers see.
func (p policy) allows(principal string, operation acl.Operation, t acl.ResourceType, name string) bool {
	return slices.ContainsFunc(p.hosts, func(host class[string]) bool {
		return p.authorizer.Allows(acl.NewSubject(principal, acl.ParseHost(host.sample)), operation, t, name)
	})
}

// writtenTopic returns the first of the topics that a principal may write to, or "".
func (p policy) writtenTopic(principal string, topics []string) string {
	for _, topic := range topics {
		if p.allows(principal, acl.Write, acl.Topic, topic) {
			return topic
		}
	}
	return ""
}

// dependents reports which principals may belong to nodes and services, before the plan.
type dependents struct {
	Access
	// possible has all rights. intended has only the rights of super users, and of ACLs without wildcards.
	possible, intended policy
	hasACLs            map[string]bool
}

func newDependents(have *State) dependents {
	r := dependents{Access: have.Access, hasACLs: map[string]bool{}}
	rules := slices.Collect(maps.Values(have.ACLs))
	var specific []acl.Binding
	for _, rule := range rules {
		r.hasACLs[rule.Principal] = true
		if rule.Principal != acl.Everyone && rule.Name != acl.Wildcard {
			specific = append(specific, rule)
		}
	}
	groups := r.Roles != admin.RolesOff
	r.possible = newPolicy(acl.Config{SuperUsers: r.SuperUsers, AllowEveryone: r.MayBeOpen, Groups: groups}, rules)
	r.intended = newPolicy(acl.Config{SuperUsers: r.SuperUsers, Groups: groups}, specific)
	return r
}

// dependent says why a node or a service may log in with a credential, or returns "". A deletion follows from what the
// files omit, so it takes less evidence than a new password, which they state.
func (r dependents) dependent(credential Credential, deleted bool) string {
	principal := "User:" + credential.User
	usedByNodes := slices.Contains(r.NodeMechanisms, credential.Mechanism)
	services := r.intended
	if deleted {
		services = r.possible
	}
	topic := services.writtenTopic(principal, r.ServiceTopics)
	mayBeSuper := r.HidesSuperUsers && (deleted || !r.hasACLs[principal])
	switch {
	case slices.Contains(r.SuperUsers, principal) && (deleted || usedByNodes):
		return "it is a super user, as which nodes and services may log in"
	case usedByNodes && r.possible.allows(principal, acl.ClusterAction, acl.Cluster, acl.ClusterName):
		return "nodes may log in to each other with it, because it is allowed ClusterAction"
	case topic != "":
		return "a service may log in with it, because it may write to " + topic
	case mayBeSuper && (usedByNodes || len(r.ServiceTopics) > 0):
		return "nodes or services may log in with it, because the brokers hide who their super users are"
	}
	return ""
}

// needs says why a node or a service may depend on a right that is lost, or returns "".
func (r dependents) needs(right Right) string {
	if right.takes(acl.ClusterAction, acl.Cluster, acl.ClusterName) {
		return "a node that is no super user cannot work without ClusterAction"
	}
	for _, topic := range r.ServiceTopics {
		isLost := func(used resource) bool {
			return right.takes(acl.Read, used.kind, used.name) || right.takes(acl.Write, used.kind, used.name)
		}
		if slices.ContainsFunc(resourcesOfService(topic), isLost) && r.concernsWriter(right, topic) {
			return "the service that writes to " + topic + " may stop"
		}
	}
	// A service may have been given other names for these.
	if !right.Gained && (right.Type == acl.Group || right.Type == acl.TransactionalID) {
		if topic := r.intended.writtenTopic(right.Principal, r.ServiceTopics); topic != "" {
			return "the service that writes to " + topic + " may stop"
		}
	}
	return ""
}

// concernsWriter reports whether a right is that of a principal who may write to a topic. A right of everyone is also
// one of each principal that it does not except.
func (r dependents) concernsWriter(right Right, topic string) bool {
	writes := func(principal string) bool { return r.possible.allows(principal, acl.Write, acl.Topic, topic) }
	if right.Principal == acl.Everyone {
		for principal := range r.hasACLs {
			if writes(principal) && !slices.Contains(right.ExceptPrincipals, principal) {
				return true
			}
		}
	}
	return writes(right.Principal)
}

type resource struct {
	kind acl.ResourceType
	name string
}

// resourcesOfService returns one of a service's topics, and what else the service uses under its default names.
func resourcesOfService(topic string) []resource {
	const ofQuery = "_ottla_sql-" + unnamed
	others := map[string][]resource{
		"_schemas":         {{acl.Group, "schema-registry"}, {acl.TransactionalID, "ottla-registry-_schemas"}},
		"connect-configs":  {{acl.Group, "connect-cluster"}, {acl.TransactionalID, "connect-cluster-connect-cluster"}},
		model.IcebergTopic: {{acl.TransactionalID, "ottla-iceberg"}},
		"_ottla_sql_status": {
			{acl.Topic, "_ottla_sql"}, {acl.Topic, ofQuery}, {acl.Group, ofQuery}, {acl.TransactionalID, ofQuery},
		},
	}
	return append(others[topic], resource{acl.Topic, topic})
}

// compareAccess finds the resources that become open, and the nodes and services that may be shut out.
func (p *planner) compareAccess() {
	users := newDependents(p.have)
	for _, right := range p.Rights {
		key := manifest.Key{Kind: manifest.ACLs, Name: right.Principal}
		if right.Gained && aclcheck.IsPublic(right.Principal) {
			p.risk(key, "%s: %s", aclcheck.BecomesOpen, right)
		} else if reason := users.needs(right); reason != "" {
			p.risk(key, "%s: %s", reason, right)
		}
	}
	for _, c := range p.Changes {
		if c.Kind == manifest.Users {
			p.compareLogins(c, users)
		}
	}
}

func (p *planner) compareLogins(c *Change, users dependents) {
	for _, mechanism := range names(p.have.Users[c.Name].Mechanisms) {
		credential := Credential{User: c.Name, Mechanism: mechanism}
		deleted := slices.Contains(c.Unset, mechanism)
		replaced := slices.Contains(c.Set, mechanism) && !p.have.Passwords[credential]
		if !deleted && !replaced {
			continue
		}
		reason := users.dependent(credential, deleted)
		if reason == "" && c.Action == Delete {
			reason = p.connectorLogin(c.Name)
		}
		if reason != "" {
			p.risk(c.Key, "its present %s password stops working, but %s", mechanism, reason)
			return
		}
	}
}

// connectorLogin says which wanted connector logs in as a user, or returns "".
func (p *planner) connectorLogin(user string) string {
	for _, name := range names(p.want.Connectors) {
		for property, value := range p.want.Connectors[name].Config {
			if !strings.HasSuffix(property, "sasl.jaas.config") {
				continue
			}
			if module, err := config.ParseJAAS(value.Text); err == nil && module.Options["username"] == user {
				return "connector " + name + " logs in with it"
			}
		}
	}
	return ""
}
