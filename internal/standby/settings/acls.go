package settings

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/security/acl"
)

// aclItem is an ACL in the ledger.
type aclItem acl.Binding

func (b aclItem) ledgerKey() []any {
	return []any{int(b.Type), b.Name, int(b.Pattern), b.Principal, b.Host, int(b.Operation), int(b.Permission)}
}

func (r *run) copyACLs(ctx context.Context) (err error) {
	s := scope{mirrors: r.Topics, own: r.own, promoted: r.promoted}
	if s.topics, err = newSelector(r.Standby.Topics); err != nil {
		return err
	}
	if s.groups, err = newSelector(r.Standby.Groups); err != nil {
		return err
	}
	local, err := adminOf(r.Local).ListACLs(ctx)
	isOpen := errors.Is(err, admin.ErrNoAuthorizer)
	if err != nil && !isOpen {
		return fmt.Errorf("this cluster: %w", err)
	}
	source, err := adminOf(r.Source).ListACLs(ctx)
	if err != nil {
		return r.explainUnreadACLs(err, isOpen)
	}

	want, administrative := s.choose(source)
	if isOpen {
		r.warn("ACLs are not copied, and every client of this cluster can read the mirror topics: %v",
			admin.ErrNoAuthorizer)
		return nil
	}
	r.summary.ACLs = len(want)
	if len(source) == 0 {
		r.warn("the source has no ACLs; if it grants access by IAM policies or roles, create ACLs for its clients here")
	}
	r.warnOf("these ACLs are not copied, because they are for administrators", sentences(administrative))
	r.warnOf("these copied ACLs also apply to topics of this cluster that are not mirrors",
		sentences(filter(want, func(b acl.Binding) bool { return appliesToAny(b, r.own) })))
	r.checkLogins(ctx, want)
	return r.changeACLs(ctx, s, want, local)
}

// explainUnreadACLs turns the errors of a source that cannot or may not list its ACLs into warnings.
func (r *run) explainUnreadACLs(err error, isOpen bool) error {
	switch {
	case errclass.Denied(err):
		r.warn("ACLs are not copied, because the source denies Describe on the cluster")
	case !errors.Is(err, admin.ErrNoAuthorizer) && !errclass.Unsupported(err):
		return fmt.Errorf("the source: %w", err)
	case !isOpen:
		r.warn("the source has no authorizer, but this cluster has one: create ACLs for the source's clients here")
	}
	return nil
}

func (r *run) changeACLs(ctx context.Context, s scope, want, local []acl.Binding) error {
	exists := setOf(local)
	isWanted := setOf(want)
	isNeeded := s.neededByPromoted(local)
	missing := filter(want, func(b acl.Binding) bool { return !exists[b] })
	created := filter(local, func(b acl.Binding) bool { return r.ledger.has(aclKind, aclItem(b)) })
	var stale, kept []acl.Binding
	for _, b := range created {
		switch {
		case isWanted[b], s.namesOwnTopic(b):
		case isNeeded(b):
			kept = append(kept, b)
		default:
			stale = append(stale, b)
		}
	}
	r.warnOf("these ACLs are no longer copied from the source, but stay because promoted topics may need them",
		sentences(kept))
	if r.dry {
		return nil
	}

	replace(r.ledger, aclKind, aclItems(slices.Concat(created, missing)))
	if err := r.ledger.save(ctx); err != nil {
		return err
	}

	// At no time may a principal have a right that it has neither before nor after the change.
	a := adminOf(r.Local)
	isDenial := func(b acl.Binding) bool { return b.Permission == acl.Deny }
	absent, denyErr := r.applyACLs(ctx, "copied an ACL", a.CreateACLs, filter(missing, isDenial))
	_, allowErr := r.applyACLs(ctx, "copied an ACL", a.CreateACLs, filter(missing, func(b acl.Binding) bool {
		return !isDenial(b) && !slices.ContainsFunc(absent, func(denial acl.Binding) bool { return limits(denial, b) })
	}))
	remove := func(ctx context.Context, batch []acl.Binding) ([]acl.Binding, error) {
		done, err := a.DeleteACLs(ctx, batch)
		for _, b := range done {
			r.ledger.remove(aclKind, aclItem(b))
		}
		return done, err
	}
	_, err := r.applyACLs(ctx, "deleted a copied ACL", remove,
		filter(stale, func(b acl.Binding) bool { return !isDenial(b) }))
	if err == nil && denyErr == nil {
		_, err = r.applyACLs(ctx, "deleted a copied ACL", remove, filter(stale, isDenial))
	}
	return errors.Join(denyErr, allowErr, err)
}

// applyACLs creates or deletes ACLs, and returns those for which that has failed, with the error of one request.
func (r *run) applyACLs(
	ctx context.Context, logged string, send func(context.Context, []acl.Binding) ([]acl.Binding, error),
	all []acl.Binding,
) (failed []acl.Binding, failure error) {
	for batch := range slices.Chunk(all, perRequest) {
		done, err := send(ctx, batch)
		if err != nil {
			failure = err
		}
		for _, b := range done {
			r.Log.Info(logged, "acl", b.String())
		}
		isDone := setOf(done)
		failed = append(failed, filter(batch, func(b acl.Binding) bool { return !isDone[b] })...)
	}
	return failed, failure
}

// checkLogins lists the principals without a password. No request returns one, so they cannot be copied.
func (r *run) checkLogins(ctx context.Context, copied []acl.Binding) {
	credentials, err := adminOf(r.Local).ListCredentials(ctx)
	if err != nil {
		r.warn("cannot tell which principals can log in to this cluster: %v", err)
		return
	}
	known := map[string]bool{acl.Everyone: true, "User:ANONYMOUS": true}
	for _, c := range credentials {
		known["User:"+c.User] = true
	}
	var unknown []string
	for _, b := range copied {
		if b.Permission == acl.Allow && !known[b.Principal] {
			unknown = append(unknown, b.Principal)
		}
	}
	r.warnOf("passwords cannot be copied, and these principals have no SCRAM credential here; "+
		"they can log in only if this cluster accepts their certificate, token or other login", unknown)
}

func aclItems(all []acl.Binding) (items []aclItem) {
	for _, b := range all {
		items = append(items, aclItem(b))
	}
	return items
}

func sentences(all []acl.Binding) (texts []string) {
	for _, b := range all {
		texts = append(texts, b.String())
	}
	return texts
}
