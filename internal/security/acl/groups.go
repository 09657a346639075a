package acl

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// This file defines groups of users, also called roles. They have nothing to do with the resource type Group, which is
// for consumer groups.
//
// With Config.Groups, a binding for the principal Group:eng applies to the members of eng. A user is a member if its
// OAuth token names the group (Subject.WithGroups), or if it has been assigned to the group (members.go).
//
// Groups are meant only to allow. A connector runs as its owner but without the owner's token, and Apache Kafka knows
// no groups at all, so both would miss a denial. The controller therefore rejects denials for groups. A denial that
// exists anyway, for example from a backup, applies to every subject that is known to be a member.

// GroupType is the principal type of a group of users.
const GroupType = "Group"

const (
	groupPrefix = GroupType + ":"
	userPrefix  = "User:"
	// anyGroup never allows. As the principal of a denial, it matches the members of every group.
	anyGroup = groupPrefix + Wildcard
)

// MaxTokenGroups limits the groups in one token, and MaxGroupName the bytes in a group's name.
const (
	MaxTokenGroups = 200
	MaxGroupName   = 1024
)

// GroupPrincipal returns the principal of a group: Group:eng for eng.
func GroupPrincipal(group string) string { return groupPrefix + group }

// GroupName returns the name in a group's principal. It returns "" and false for any other principal.
func GroupName(principal string) (group string, ok bool) {
	if group, ok = strings.CutPrefix(principal, groupPrefix); ok {
		return group, true
	}
	return "", false
}

// CheckGroupName returns an error if a group with this name cannot have members. Identity providers use names such as
// "/eng/data", "Domain Users" and "CN=eng,DC=example", so few names are invalid. Names are case-sensitive.
func CheckGroupName(group string) error {
	switch {
	case group == "":
		return errors.New("the group's name is empty")
	case len(group) > MaxGroupName:
		return fmt.Errorf("the group's name has %d bytes; the limit is %d", len(group), MaxGroupName)
	case group == Wildcard:
		return errors.New("a group cannot be named *; an ACL for User:* applies to all users")
	case group != strings.TrimSpace(group):
		return fmt.Errorf("the group's name %q starts or ends with white space", group)
	case !utf8.ValidString(group) || strings.ContainsFunc(group, unicode.IsControl):
		return fmt.Errorf("the group's name %q contains a control character or invalid UTF-8", group)
	}
	return nil
}

// DeniesGroup reports whether the binding is a denial for a group of users.
func (b *Binding) DeniesGroup() bool {
	return b.Permission == Deny && strings.HasPrefix(b.Principal, groupPrefix)
}

// userGroup is the principal of a group, with its hash.
type userGroup struct {
	principal string
	hash      hash
}

func newUserGroup(name string) userGroup {
	principal := GroupPrincipal(name)
	return userGroup{principal, noHash.add(principal)}
}

// namesOf returns the distinct names of groups, sorted.
func namesOf(groups []userGroup) (names []string) {
	for _, g := range groups {
		names = append(names, g.principal[len(groupPrefix):])
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// TokenGroups is the immutable set of groups that a client's token names. nil is the empty set.
type TokenGroups struct{ groups []userGroup }

// NewTokenGroups returns the set of the named groups, without the names that CheckGroupName rejects. It copies the
// names.
func NewTokenGroups(names ...string) *TokenGroups {
	var groups []userGroup
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if CheckGroupName(name) == nil {
			groups = append(groups, newUserGroup(name))
		}
	}
	if len(groups) == 0 {
		return nil
	}
	return &TokenGroups{groups}
}

// Names returns the names of the groups, sorted.
func (t *TokenGroups) Names() []string { return namesOf(t.all()) }

func (t *TokenGroups) all() []userGroup {
	if t == nil {
		return nil
	}
	return t.groups
}

// WithGroups returns the subject with the groups of its token. The Authorizer adds the assigned groups by itself.
func (s Subject) WithGroups(groups *TokenGroups) Subject {
	s.token = groups
	return s
}

// EnableGroups returns an Authorizer with another value of Config.Groups, or a itself if the value is the same.
func (a *Authorizer) EnableGroups(enabled bool) *Authorizer {
	if a.groups == enabled {
		return a
	}
	next := *a
	next.groups = enabled
	return &next
}

// GroupsEnabled returns Config.Groups.
func (a *Authorizer) GroupsEnabled() bool { return a.groups }

// GroupsOf returns the sorted names of a subject's groups, both assigned and from its token. It returns nil while
// groups are disabled.
func (a *Authorizer) GroupsOf(who Subject) []string {
	if !a.groups {
		return nil
	}
	return namesOf(slices.Concat(a.members.of(who.principal, who.hash), who.token.all()))
}

// Group returns the name of the group whose binding has decided, or "" if no such binding has.
func (d Decision) Group() string {
	if d.Binding == nil {
		return ""
	}
	group, _ := GroupName(d.Binding.Principal)
	return group
}

var anyGroupHash = noHash.add(anyGroup)

// checkGroups evaluates the bindings of the pattern p for the subject's groups.
func (q *query) checkGroups(p pattern, h hash) {
	for _, g := range q.assigned {
		q.checkPrincipal(p, h, g.principal, g.hash)
	}
	for _, g := range q.subject.token.all() {
		q.checkPrincipal(p, h, g.principal, g.hash)
	}
	allowed := q.allowed
	q.checkPrincipal(p, h, anyGroup, anyGroupHash)
	q.allowed = allowed // only its denials count
}

// groupPrincipals returns the set of principals that checkGroups evaluates for a subject.
func (a *Authorizer) groupPrincipals(who Subject) map[string]bool {
	names := a.GroupsOf(who)
	if len(names) == 0 {
		return nil
	}
	principals := map[string]bool{anyGroup: true}
	for _, name := range names {
		principals[GroupPrincipal(name)] = true
	}
	return principals
}
