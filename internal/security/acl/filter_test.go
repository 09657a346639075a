package acl

import (
	"slices"
	"strings"
	"testing"
)

func TestFiltersFindPatternsByNameOrByWhatTheyCover(t *testing.T) {
	all := []Binding{
		{Topic, "orders", Literal, "User:alice", Wildcard, Read, Allow},
		{Topic, "or", Prefixed, "User:bob", Wildcard, Write, Allow},
		{Topic, Wildcard, Literal, "User:carol", Wildcard, Read, Deny},
		{Topic, "other", Literal, "User:dave", "1.2.3.4", Read, Allow},
		{Group, "orders", Literal, "User:erin", Wildcard, Read, Allow},
	}
	any := Filter{Type: AnyType, Pattern: AnyPattern, Operation: AnyOperation, Permission: AnyPermission}
	with := func(change func(*Filter)) Filter {
		f := any
		change(&f)
		return f
	}
	named := func(kind ResourceType, name string, p Pattern) Filter {
		return with(func(f *Filter) {
			f.Type = kind
			f.Name = &name
			f.Pattern = p
		})
	}
	carol := "User:carol"
	host := "1.2.3.4"
	for _, c := range []struct {
		f    Filter
		want string
	}{
		{any, "alice bob carol dave erin"},
		{named(Topic, "orders", Literal), "alice"},
		{named(Topic, "orders", Match), "alice bob carol"},
		{named(Topic, "orders", AnyPattern), "alice"},
		{named(Topic, "or", Prefixed), "bob"},
		{named(AnyType, "orders", AnyPattern), "alice erin"},
		{named(Topic, "zzz", Match), "carol"},
		{with(func(f *Filter) {
			f.Type = Topic
			f.Pattern = Match
		}), "alice bob carol dave"},
		{with(func(f *Filter) { f.Principal = &carol }), "carol"},
		{with(func(f *Filter) { f.Host = &host }), "dave"},
		{with(func(f *Filter) { f.Operation = Write }), "bob"},
		{with(func(f *Filter) { f.Permission = Deny }), "carol"},
	} {
		var found []string
		for i := range all {
			if c.f.Finds(&all[i]) {
				found = append(found, strings.TrimPrefix(all[i].Principal, "User:"))
			}
		}
		if got := strings.Join(found, " "); got != c.want {
			t.Errorf("%+v finds %q, want %q", c.f, got, c.want)
		}
		if !c.f.Known() {
			t.Errorf("%+v is not known", c.f)
		}
	}
	for _, f := range []Filter{
		{},
		with(func(f *Filter) { f.Type = 8 }),
		with(func(f *Filter) { f.Operation = 0 }),
		with(func(f *Filter) { f.Permission = 4 }),
	} {
		if f.Known() {
			t.Errorf("%+v is known", f)
		}
	}
}

func TestCompareGroupsBindingsByPattern(t *testing.T) {
	list := many(500)
	slices.SortFunc(list, Compare)
	seen := map[pattern]bool{}
	for i := range list {
		k, _, _ := keys(&list[i])
		p := pattern{list[i].Type.String() + k.name, k.prefixed}
		before := i > 0 && list[i-1].Type == list[i].Type && list[i-1].Name == list[i].Name &&
			list[i-1].Pattern == list[i].Pattern
		if seen[p] && !before {
			t.Fatalf("%v stands apart from its like", list[i])
		}
		seen[p] = true
	}
}
