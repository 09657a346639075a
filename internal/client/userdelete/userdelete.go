// Package userdelete has what the commands and the console do around the deletion of a user. Before it, they warn of
// what it breaks, such as the connectors that run as the user (warnings.go). After it, they remove the user's rights
// (rights.go). And they create no user who would inherit the rights that another tool has left (leftovers.go).
//
// To run the main tests of this package:
//
//	go test ./internal/client/userdelete ./internal/cli -run 'Warn|Transcripts/revoke'
package userdelete

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/apply"
	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/acl"
)

// IsOwnerKey reports whether a SCRAM user is a key with which the nodes sign the owners of connectors and views.
func IsOwnerKey(user string) bool { return strings.HasPrefix(user, apply.OwnerKeyPrefix) }

// Facts is what depends on a user.
type Facts struct {
	User string
	// IsOperator is for the caller to set. It means that the operator has logged in with a credential that is deleted.
	IsOperator bool
	// KeepRights is for the caller to set. It means that the ACLs, roles and quotas stay.
	KeepRights bool
	Sessions   admin.Sessions

	acls      []acl.Binding // that allow
	tokens    int           // that the user owns
	requested int           // tokens that the user has created for other owners
	owned     []string      // connectors and views that run as the user
	signed    []string      // connectors and views whose owner the user's key has signed
	loggingIn []string      // connectors that have the user's password
	unknown   []unknown
}

// unknown is a question that the cluster has not answered.
type unknown struct {
	what  string
	cause error
}

// Find never fails, because a user must be deletable in a cluster that is partly down. The warnings name what it
// could not find out.
func Find(ctx context.Context, a *admin.Client, user string) Facts {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout()/2)
	defer cancel()
	f := Facts{User: user}
	var sessionsErr, aclsErr, tokensErr, jobsErr error
	var wg sync.WaitGroup
	wg.Go(func() { f.Sessions, sessionsErr = a.DescribeSessions(ctx, user) })
	wg.Go(func() { aclsErr = f.findACLs(ctx, a) })
	wg.Go(func() { tokensErr = f.findTokens(ctx, a) })
	wg.Go(func() { jobsErr = f.findJobs(ctx, a) })
	wg.Wait()
	f.unknown = slices.DeleteFunc([]unknown{
		{"connections", sessionsErr},
		{"ACLs", aclsErr},
		{"delegation tokens", tokensErr},
		{"connectors and views", jobsErr},
	}, func(u unknown) bool { return u.cause == nil })
	return f
}

// FindSessions is a faster Find that learns only what KeepsRights needs.
func FindSessions(ctx context.Context, a *admin.Client, user string) Facts {
	f := Facts{User: user}
	var err error
	if f.Sessions, err = a.DescribeSessions(ctx, user); err != nil {
		f.unknown = []unknown{{"connections", err}}
	}
	return f
}

// IgnoreACLs keeps the warnings from counting the ACLs that the caller manages itself.
func (f *Facts) IgnoreACLs(isManaged func(acl.Binding) bool) {
	f.acls = slices.DeleteFunc(f.acls, isManaged)
}

func (f *Facts) principal() string { return principalOf(f.User) }

func (f *Facts) findACLs(ctx context.Context, a *admin.Client) error {
	all, err := a.ListACLs(ctx)
	f.acls = slices.DeleteFunc(all, func(b acl.Binding) bool {
		return b.Principal != f.principal() || b.Permission != acl.Allow
	})
	if errors.Is(err, admin.ErrNoAuthorizer) {
		return nil
	}
	return err
}

func (f *Facts) findTokens(ctx context.Context, a *admin.Client) error {
	user := kadm.Principal{Type: "User", Name: f.User}
	tokens, err := a.Kadm().DescribeDelegationTokens(ctx, user)
	for _, t := range tokens {
		if t.Owner == user {
			f.tokens++
		} else if t.TokenRequesterPrincipal == user {
			f.requested++
		}
	}
	// A cluster without authentication does not allow the request, and usually has no tokens.
	if errors.Is(err, kerr.DelegationTokenAuthDisabled) || errors.Is(err, kerr.DelegationTokenRequestNotAllowed) {
		return nil
	}
	return err
}

func (f *Facts) findJobs(ctx context.Context, a *admin.Client) error {
	meta, err := admin.ReadMetadata(ctx, admin.AnyBroker(a.Kafka()))
	if err != nil {
		return err
	}
	add := func(name, owner, key string) {
		if owner != "" && owner == f.principal() {
			f.owned = append(f.owned, name)
		}
		if key == f.User {
			f.signed = append(f.signed, name)
		}
	}
	topics := meta.Topics.Names()
	queries, queriesErr := servicetopic.Queries(ctx, a.Kafka(), topics)
	for _, q := range queries {
		add("view "+q.Name, q.Owner, q.OwnerKey)
	}
	connectors, connectorsErr := servicetopic.Connectors(ctx, a.Kafka(), topics)
	for _, c := range connectors {
		add("connector "+c.Name, c.Owner, c.OwnerKey)
		if logsInAs(c.Config, f.User) {
			f.loggingIn = append(f.loggingIn, "connector "+c.Name)
		}
	}
	return cmp.Or(queriesErr, connectorsErr)
}

func logsInAs(connector map[string]string, user string) bool {
	for name, value := range connector {
		if !strings.HasSuffix(name, "sasl.jaas.config") {
			continue
		}
		if module, err := config.ParseJAAS(value); err == nil && module.Options["username"] == user {
			return true
		}
	}
	return false
}
