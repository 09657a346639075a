package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/text/human"
)

// A Role is a group of users. It is not stored by itself: it exists while an ACL gives it a right or a member.
type Role struct {
	Name string
	// Members has the principals that are assigned to the role. Only the identity provider knows which tokens name it.
	Members []string
	Rights  []acl.Binding
}

// RolesIn returns the roles that some ACLs define, sorted by name.
func RolesIn(bindings []acl.Binding) (roles []Role) {
	byName := map[string]Role{}
	for _, b := range bindings {
		if name, ok := b.MemberOf(); ok {
			role := byName[name]
			role.Members = append(role.Members, b.Principal)
			byName[name] = role
		} else if name, ok := acl.GroupName(b.Principal); ok {
			role := byName[name]
			role.Rights = append(role.Rights, b)
			byName[name] = role
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		role := byName[name]
		role.Name = name
		roles = append(roles, role)
	}
	return roles
}

// FindRole returns a role that some ACLs define. It takes the name as RoleName does.
func FindRole(bindings []acl.Binding, name string) (Role, error) {
	for _, role := range RolesIn(bindings) {
		if role.Name == RoleName(name) {
			return role, nil
		}
	}
	return Role{}, fmt.Errorf("role %q has no members and no rights; `ottla role list` shows all", name)
}

// ACLs returns the memberships and the rights of the role.
func (r Role) ACLs() (all []acl.Binding) {
	for _, member := range r.Members {
		all = append(all, acl.Membership(member, r.Name))
	}
	return append(all, r.Rights...)
}

// DeletionWarning says what is lost with the role.
func (r Role) DeletionWarning() string {
	return fmt.Sprintf("role %s has %s and %s; users whose OAuth tokens name the role lose its rights too", r.Name,
		human.Count(len(r.Members), "assigned member", "assigned members"), human.Count(len(r.Rights), "ACL", "ACLs"))
}

// RoleName returns the name of a role that a user has written as eng or as Group:eng.
func RoleName(text string) string {
	if name, ok := acl.GroupName(text); ok {
		return name
	}
	return text
}

// UserPrincipal returns the principal of a user that is written as alice or as User:alice. A user's name may contain a
// colon, as the subject of a Kubernetes service account does. A group's principal is returned unchanged.
func UserPrincipal(text string) string {
	if _, isGroup := acl.GroupName(text); isGroup || strings.HasPrefix(text, "User:") {
		return text
	}
	return "User:" + text
}

// Memberships returns the ACLs that assign users to a role. It takes the names as RoleName and UserPrincipal do.
func Memberships(role string, users ...string) (all []acl.Binding, _ error) {
	role = RoleName(role)
	if err := acl.CheckGroupName(role); err != nil {
		return nil, ArgumentError{err}
	}
	for _, user := range users {
		b := acl.Membership(UserPrincipal(user), role)
		if err := acl.CheckMember(b.Principal); err != nil {
			return nil, ArgumentError{err}
		}
		if !slices.Contains(all, b) {
			all = append(all, b)
		}
	}
	return all, nil
}

// RemoveMembers deletes memberships like DeleteACLs. If a user is not a member, it deletes none.
func (c *Client) RemoveMembers(ctx context.Context, memberships []acl.Binding) ([]acl.Binding, error) {
	all, err := c.ListACLs(ctx)
	if err != nil {
		return nil, err
	}
	for _, b := range memberships {
		if !slices.Contains(all, b) {
			return nil, fmt.Errorf("%s is not assigned to role %s; `ottla role list` shows the members, and only "+
				"the identity provider can change the groups in a token", b.Principal, RoleName(b.Name))
		}
	}
	return c.DeleteACLs(ctx, memberships)
}
