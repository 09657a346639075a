package acl

import (
	"cmp"
	"strings"
)

// Values that match any type, pattern, operation or permission in a Filter. Match selects every
// pattern that matches the filter's name.
const (
	AnyType       ResourceType = 1
	AnyPattern    Pattern      = 1
	Match         Pattern      = 2
	AnyOperation  Operation    = 1
	AnyPermission Permission   = 1
)

// Filter selects bindings by their fields. A nil name, principal or host matches any.
type Filter struct {
	Type            ResourceType
	Name            *string
	Pattern         Pattern
	Principal, Host *string
	Operation       Operation
	Permission      Permission
}

// Known reports whether all of the filter's enumerated values are known to this version of the
// protocol.
func (f *Filter) Known() bool {
	return f.Type >= AnyType && f.Type <= User && f.Pattern >= AnyPattern && f.Pattern <= Prefixed &&
		f.Operation >= AnyOperation && f.Operation <= TwoPhaseCommit && f.Permission >= AnyPermission &&
		f.Permission <= Allow
}

// Finds reports whether the filter matches a binding.
func (f *Filter) Finds(b *Binding) bool {
	same := func(want *string, is string) bool { return want == nil || *want == is }
	return (f.Type == AnyType || f.Type == b.Type) && f.findsPattern(b) && same(f.Principal, b.Principal) &&
		same(f.Host, b.Host) &&
		(f.Operation == AnyOperation || f.Operation == b.Operation) &&
		(f.Permission == AnyPermission || f.Permission == b.Permission)
}

func (f *Filter) findsPattern(b *Binding) bool {
	switch {
	case f.Pattern == Literal || f.Pattern == Prefixed:
		return f.Pattern == b.Pattern && (f.Name == nil || *f.Name == b.Name)
	case f.Name == nil || *f.Name == b.Name:
		return true
	case f.Pattern != Match:
		return false
	case b.Pattern == Prefixed:
		return strings.HasPrefix(*f.Name, b.Name)
	}
	return b.Name == Wildcard
}

// Compare orders bindings so that those with the same pattern are adjacent.
func Compare(a, b Binding) int {
	return cmp.Or(
		cmp.Compare(a.Type, b.Type),
		cmp.Compare(a.Name, b.Name),
		cmp.Compare(a.Pattern, b.Pattern),
		cmp.Compare(a.Principal, b.Principal),
		cmp.Compare(a.Host, b.Host), cmp.Compare(a.Operation, b.Operation), cmp.Compare(a.Permission, b.Permission))
}
