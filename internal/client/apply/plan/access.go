package plan

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/aclcheck"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/security/sasl"
)

// A Credential is a user's SCRAM credential for one mechanism.
type Credential struct{ User, Mechanism string }

// Access describes who executes a plan and how the cluster authorizes, as far as a client can know it.
type Access struct {
	// Principal is empty if it is not known, as with OAuth and Kerberos.
	Principal string
	// Login is the credential that the client logs in with, or zero.
	Login Credential
	// MayBeOpen is set unless the brokers are known to deny access to a resource without ACLs. If they allow it, the
	// first ACL of a resource takes all rights to it from all other principals.
	MayBeOpen bool
	// IsOpen is set if all brokers are known to allow it.
	IsOpen bool
	// IsSuperUser is nil if it is not known.
	IsSuperUser *bool
	// SuperUsers has their principals, unless HidesSuperUsers is set.
	SuperUsers      []string
	HidesSuperUsers bool
	// Roles is ottla.acl.groups.enable, and StaticRoles its value without the cluster-wide config. Each is unknown if
	// the brokers hide it or disagree.
	Roles, StaticRoles admin.RoleSwitch
	// LacksRanges is set if the brokers do not take a range as the host of an ACL.
	LacksRanges bool
	// NodeMechanisms has the SASL mechanisms with which nodes may log in to each other.
	NodeMechanisms []string
	// ServiceTopics has the topics in which a registry, Connect, SQL or the Iceberg catalog keeps its state.
	ServiceTopics []string
	// Checked is the state for the checks that the plan shares with the commands and the console.
	Checked aclcheck.State
}

// Iterations returns the iterations with which to store a user's credential.
func Iterations(want, have manifest.User, mechanism string) int32 {
	return cmp.Or(want.Mechanisms[mechanism], have.Mechanisms[mechanism], sasl.MinIterations)
}

func (p *planner) users() {
	for _, name := range names(p.want.Users) {
		p.user(name)
	}
	for _, name := range names(p.have.Users) {
		if _, wanted := p.want.Users[name]; wanted {
			continue
		}
		mechanisms := names(p.have.Users[name].Mechanisms)
		remains := func(mechanism string) bool { return !p.prunesCredential(name, mechanism) }
		if slices.ContainsFunc(mechanisms, remains) {
			if p.want.Owned[manifest.Users][name] {
				p.user(name) // it loses only the credential that is owned
			}
			continue
		}
		c := newChange(manifest.Users, name, Delete, deleteUsers)
		c.Unset = mechanisms
		if name == p.have.Access.Login.User {
			p.problem(c.Key, "it would be pruned, but this command logs in as that user; add the user to the files")
		}
		p.add(c)
	}
}

func (p *planner) prunesCredential(user, mechanism string) bool {
	isOwned := mechanism == config.ScramSHA512 && p.want.Owned[manifest.Users][user]
	return isOwned || p.prunes(manifest.Users, user)
}

func (p *planner) user(name string) {
	want := p.want.Users[name]
	have, exists := p.have.Users[name]
	c := newChange(manifest.Users, name, Update, alterUsers)
	if !exists {
		c.Action = Create
	}
	for _, mechanism := range names(want.Mechanisms) {
		p.compareCredential(c, mechanism)
	}
	if len(c.Set) > 0 && want.Password == "" {
		p.problem(c.Key, "its %s credential must be written, but the files give no password "+
			"(for a KafkaUser, see --secrets-dir)", c.Set[0])
	}
	for _, mechanism := range names(have.Mechanisms) {
		switch _, wanted := want.Mechanisms[mechanism]; {
		case wanted:
		case !p.prunesCredential(name, mechanism):
			p.note(c.Key, "it also has a %s credential, which keeps its password; --prune 'users:%s' deletes it",
				mechanism, name)
		case p.have.Access.Login == Credential{User: name, Mechanism: mechanism}:
			p.problem(c.Key, "its %s credential would be pruned, but this command logs in with it", mechanism)
		default:
			c.detail(mechanism, new(Hidden), nil)
			c.Unset = append(c.Unset, mechanism)
		}
	}
	if login := p.have.Access.Login; name == login.User && slices.Contains(c.Set, login.Mechanism) {
		c.Phase = OwnPassword
		p.note(c.Key, "this command logs in as that user, so its password is written last")
	}
	p.addIfChanged(c)
}

func (p *planner) compareCredential(c *Change, mechanism string) {
	want := p.want.Users[c.Name]
	have := p.have.Users[c.Name]
	current, exists := have.Mechanisms[mechanism]
	same, compared := p.have.Passwords[Credential{User: c.Name, Mechanism: mechanism}]
	switch iterations := Iterations(want, have, mechanism); {
	case !exists:
		c.detail(mechanism, nil, new(Hidden))
	case iterations != current:
		c.detail(mechanism+" iterations", number(current), number(iterations))
	case same:
		return
	case want.Password == "":
		p.note(c.Key, "the %s password was not compared, because the files give none", mechanism)
		return
	case compared || p.RewriteSecrets:
		c.detail(mechanism, new(Hidden), new(Hidden))
	default:
		p.note(c.Key, "the %s password was not compared, because this listener does not accept that mechanism; "+
			"--rewrite-secrets writes it", mechanism)
		return
	}
	c.Set = append(c.Set, mechanism)
}

func (p *planner) acls() {
	after := maps.Clone(p.have.ACLs)
	maps.Copy(after, p.want.ACLs)
	changes := p.newACLs()
	ofCluster := clusterRules(p.have.ACLs)
	for _, permission := range []acl.Permission{acl.Allow, acl.Deny} {
		for _, name := range names(p.have.ACLs) {
			rule := p.have.ACLs[name]
			_, wanted := p.want.ACLs[name]
			if wanted || rule.Permission != permission || !p.prunesACL(rule) {
				continue
			}
			delete(after, name)
			c := newChange(manifest.ACLs, name, Delete, revokeAccess)
			if rule.Type == acl.Cluster || p.mayCarryOwnRights(rule, ofCluster) {
				c.Phase = revokeCluster
			}
			changes = append(changes, c)
		}
	}
	p.Changes = append(p.Changes, changes...)
	p.checkLockout(changes, after)
	p.checkRoles(changes)
	p.checkRolesEnd()
	if roles, switched := p.rolesAfter(); len(changes) > 0 || switched != nil {
		p.Rights = changedRights(p.have.Access,
			ruleSet{p.have.ACLs, p.have.Access.Roles != admin.RolesOff}, ruleSet{after, roles != admin.RolesOff})
	}
}

// newACLs returns the creations. No rule precedes a deny rule that makes an exception to it, because a principal would
// have a right meanwhile that the plan does not show, and keep it if the run ended there.
func (p *planner) newACLs() []*Change {
	var denials, grants []*Change
	var lateDenials []acl.Binding
	for _, name := range names(p.want.ACLs) {
		rule := p.want.ACLs[name]
		if _, exists := p.have.ACLs[name]; exists {
			continue
		}
		c := newChange(manifest.ACLs, name, Create, p.creationPhase(rule))
		if p.have.Access.LacksRanges && strings.Contains(rule.Host, "/") {
			p.problem(c.Key, "a range of hosts needs Kafka 4.4 and its metadata.version; list the addresses instead")
		}
		if rule.Permission == acl.Allow {
			grants = append(grants, c)
			continue
		}
		denials = append(denials, c)
		if c.Phase != grantAccess {
			lateDenials = append(lateDenials, rule)
		}
	}
	for _, c := range grants {
		rule := p.want.ACLs[c.Name]
		if i := slices.IndexFunc(lateDenials, func(denial acl.Binding) bool { return overlap(rule, denial) }); i >= 0 {
			c.Phase = p.creationPhase(lateDenials[i])
		}
	}
	return append(denials, grants...)
}

// overlap reports whether the grant a and the denial b may have a user and a resource in common. Any user's token may
// name a role, and a membership may bring rights to any resource.
func overlap(a, b acl.Binding) bool {
	_, isForRole := acl.GroupName(a.Principal)
	sharePrincipal := isForRole || a.Principal == b.Principal || a.Principal == acl.Everyone ||
		b.Principal == acl.Everyone
	if _, isMembership := a.MemberOf(); isMembership {
		return sharePrincipal
	}
	return sharePrincipal && a.Type == b.Type &&
		(Resources{a.Name, a.Pattern}.match(b.Name) || Resources{b.Name, b.Pattern}.match(a.Name))
}

// creationPhase puts an ACL before the connectors and views that may need it, unless it can take a right from the client.
func (p *planner) creationPhase(rule acl.Binding) Phase {
	access := p.have.Access
	mayBeOwn := access.Principal == "" || rule.Principal == access.Principal || rule.Principal == acl.Everyone
	switch {
	case access.IsSuperUser != nil && *access.IsSuperUser:
		return grantAccess
	case !access.MayBeOpen && (rule.Permission == acl.Allow || !mayBeOwn):
		return grantAccess
	case rule.Type == acl.Cluster:
		return restrictCluster
	}
	return restrictAccess
}

// checkLockout rejects changes after which the client could no longer change ACLs, and thus not undo them.
func (p *planner) checkLockout(changes []*Change, after map[string]acl.Binding) {
	access := p.have.Access
	first := slices.IndexFunc(changes, func(c *Change) bool { return c.Phase >= restrictCluster })
	if first < 0 {
		return
	}
	key := changes[first].Key
	wasOpen := len(clusterRules(p.have.ACLs)) == 0 && access.MayBeOpen
	// If the switch is unknown, the client may rely on a role only if it already does.
	roles, _ := p.rolesAfter()
	rolesApply := roles == admin.RolesOn ||
		(roles == admin.RolesUnknown && altersOnlyByRole(access.Principal, p.have.ACLs))
	mayAlterNow := mayAlterCluster(access.Principal, p.have.ACLs, access.Roles != admin.RolesOff)
	switch {
	case access.IsSuperUser != nil && *access.IsSuperUser:
	case access.Principal == "":
		p.note(key, "it was not checked that this command's principal keeps its rights, because that is not known")
	case mayAlterCluster(access.Principal, after, rolesApply):
	case mayAlterNow, wasOpen && access.IsSuperUser != nil:
		p.problem(key, "%s, who runs this command, would lose Alter on the cluster and could not undo that; "+
			"give it that right in the files, or run the command as another user", access.Principal)
	case wasOpen:
		p.note(key, "unless %s is a super user, it loses its rights to the cluster in the last step", access.Principal)
	}
}

func clusterRules(all map[string]acl.Binding) []acl.Binding {
	return slices.DeleteFunc(slices.Collect(maps.Values(all)), func(rule acl.Binding) bool {
		return rule.Type != acl.Cluster
	})
}

func mayAlterCluster(principal string, all map[string]acl.Binding, withRoles bool) bool {
	rules := slices.DeleteFunc(slices.Collect(maps.Values(all)), func(rule acl.Binding) bool {
		_, isMembership := rule.MemberOf()
		return rule.Type != acl.Cluster && !isMembership
	})
	return newPolicy(acl.Config{Groups: withRoles}, rules).allows(principal, acl.Alter, acl.Cluster, acl.ClusterName)
}
