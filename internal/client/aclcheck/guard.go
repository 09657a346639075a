package aclcheck

import (
	"context"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/security/acl"
)

// With allow.everyone.if.no.acl.found, the removal of a resource's last ACL opens the resource to all users. A command
// that removes ACLs which the user has not listed must not do that.

// guardPrincipal is the principal of the ACLs that only keep a resource from having none.
const guardPrincipal = "User:ottla-keeps-closed"

// Guards returns deny ACLs that match no client, for the resources that some of all ACLs are the last to cover.
func Guards(all, removed []acl.Binding) (guards []acl.Binding) {
	after := acl.New(acl.Config{}).Update(all, nil).Update(nil, removed)
	for _, b := range removed {
		if _, isMembership := b.MemberOf(); isMembership || isCovered(after, b) {
			continue
		}
		b.Principal = guardPrincipal
		b.Host = acl.Wildcard
		b.Operation = acl.All
		b.Permission = acl.Deny
		guards = append(guards, b)
		after = after.Update([]acl.Binding{b}, nil)
	}
	return guards
}

// isCovered reports whether all resources of an ACL have some ACL in an authorizer.
func isCovered(a *acl.Authorizer, b acl.Binding) bool {
	return a.Explain(acl.Subject{}, acl.Describe, b.Type, sampleOf(b)).Rule != acl.NoBindings
}

// MayBeOpen reads State.MayBeOpen.
func MayBeOpen(ctx context.Context, a *admin.Client) bool {
	var s State
	s.readBrokers(ctx, a)
	return s.MayBeOpen
}
