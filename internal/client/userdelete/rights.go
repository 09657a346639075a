package userdelete

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/client/aclcheck"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/security/acl"
)

// This file removes the rights of deleted users, so that a new user of the same name starts without them. Deny ACLs
// stay, because the name may also log in with a certificate or a token, which would gain access without them.

// A Removal takes the allow ACLs, the roles and the quotas from users whose credentials have been deleted.
type Removal struct {
	Users []string
	// KeepsACL and KeepsQuota select what stays, such as the entries of the files of `ottla apply`. They may be nil.
	KeepsACL   func(acl.Binding) bool
	KeepsQuota func(admin.QuotaEntity) bool
}

// Run returns a line for each change that it has made, also after an error.
func (r Removal) Run(ctx context.Context, a *admin.Client) (done []string, err error) {
	if len(r.Users) == 0 {
		return nil, nil
	}
	if done, err = r.removeACLs(ctx, a); err != nil {
		return done, fmt.Errorf("the credentials are deleted, but rights remain; "+
			"find them with `ottla acl list`, and remove them with `ottla acl remove`: %w", err)
	}
	quotas, err := r.removeQuotas(ctx, a)
	if errclass.Denied(err) || errclass.Unsupported(err) { // a quota gives no access
		return append(append(done, quotas...), "kept any quotas, because you cannot change them"), nil
	}
	return append(done, quotas...), err
}

func (r Removal) takes(b acl.Binding) bool {
	isOf := func(user string) bool { return b.Principal == principalOf(user) }
	return b.Permission == acl.Allow && slices.ContainsFunc(r.Users, isOf) && (r.KeepsACL == nil || !r.KeepsACL(b))
}

func (r Removal) removeACLs(ctx context.Context, a *admin.Client) (done []string, _ error) {
	all, err := a.ListACLs(ctx)
	if errors.Is(err, admin.ErrNoAuthorizer) {
		return nil, nil
	}
	taken := slices.Compact(slices.DeleteFunc(slices.Clone(all), func(b acl.Binding) bool { return !r.takes(b) }))
	if len(taken) == 0 {
		return nil, err
	}
	// The guards come first, so that no resource is open in between.
	if guards := aclcheck.Guards(all, taken); len(guards) > 0 && aclcheck.MayBeOpen(ctx, a) {
		added, err := a.CreateACLs(ctx, guards)
		for _, b := range added {
			done = append(done, "added, because a resource without ACLs may be open to all users: "+b.String())
		}
		if err != nil {
			return done, err
		}
	}
	removed, err := a.DeleteACLs(ctx, taken)
	for _, b := range removed {
		if role, isMembership := b.MemberOf(); isMembership {
			done = append(done, fmt.Sprintf("removed: %s is a member of role %s", b.Principal, role))
		} else {
			done = append(done, "removed: "+b.String())
		}
	}
	return done, err
}

func (r Removal) removeQuotas(ctx context.Context, a *admin.Client) (done []string, _ error) {
	all, err := a.ListQuotas(ctx, admin.QuotaEntity{})
	for _, q := range all {
		entity := q.Entity()
		isOwn := entity.User != admin.DefaultEntity && slices.Contains(r.Users, entity.User)
		if !isOwn || r.KeepsQuota != nil && r.KeepsQuota(entity) {
			continue
		}
		if err := a.AlterQuotas(ctx, entity, []admin.QuotaChange{{Key: q.Key, Remove: true}}); err != nil {
			return done, err
		}
		done = append(done, fmt.Sprintf("removed: the quota %s=%.15g of %s", q.Key, q.Value, entity))
	}
	return done, err
}

// principalOf returns "" for a user named *, whose principal would be that of all users.
func principalOf(user string) string {
	if user == acl.Wildcard {
		return ""
	}
	return "User:" + user
}

// RemoveRights follows the deletion of the user's last credential. It does nothing if KeepsRights.
func (f *Facts) RemoveRights(ctx context.Context, a *admin.Client) (done []string, _ error) {
	if f.KeepsRights() {
		return nil, nil
	}
	return Removal{Users: []string{f.User}}.Run(ctx, a)
}

// KeepsRights reports whether the rights stay, because the caller wants that or because the name is still in use: by
// a login of another kind, by the nodes, or by the operator, who can send no request after the deletion.
func (f *Facts) KeepsRights() bool {
	s := f.Sessions
	return f.KeepRights || f.IsOperator || s.OwnsCallersToken ||
		s.IsNodeLogin || s.OfNodes > 0 || len(s.OtherLogins) > 0
}
