package userdelete

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/metadata/deleteduser"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/text/human"
)

// Kafka's tools delete only a user's credentials. This file keeps a new user from inheriting the rights that remain.

// Leftovers returns, by name, the allow ACLs and memberships of deleted users that nobody has added again since. Apache
// Kafka does not record deletions, and so has none.
func Leftovers(ctx context.Context, a *admin.Client, users ...string) (map[string][]acl.Binding, error) {
	if len(users) == 0 {
		return nil, nil
	}
	ctx, cancel := a.Step(ctx)
	defer cancel()
	via := admin.AnyBroker(a.Kafka())
	left, err := operation.Call[map[string][]acl.Binding](ctx, via, deleteduser.LeftoversOperation, users)
	// A client that is denied this cannot create or delete a user either, and that error names the right that it needs.
	if err == nil || errors.Is(err, operation.ErrUnsupported) || errclass.Unsupported(err) || errclass.Denied(err) {
		return left, nil
	}
	return nil, fmt.Errorf("cannot look for the rights of a deleted user: %w", err)
}

// CheckNew returns an error if a user who is about to be created would inherit rights other than the wanted ones.
func CheckNew(ctx context.Context, a *admin.Client, user string, wanted []acl.Binding) error {
	left, err := Leftovers(ctx, a, user)
	if err != nil {
		return err
	}
	isWanted := func(b acl.Binding) bool { return slices.Contains(wanted, b) }
	return Inherited(user, slices.DeleteFunc(left[user], isWanted))
}

// Inherited returns the error for a new user with some leftovers, or nil if there are none.
func Inherited(user string, left []acl.Binding) error {
	if len(left) == 0 {
		return nil
	}
	first := left[0].String()
	if role, isMembership := left[0].MemberOf(); isMembership {
		first = "the membership in role " + role
	}
	return fmt.Errorf("a deleted user named %q has left %s, which the new user would get (first: %s); "+
		"remove what is left with `ottla user delete %s`, or keep it with `ottla user create %[4]s --keep-rights`",
		user, human.Count(len(left), "right", "rights"), first, human.ShellWord(user))
}
