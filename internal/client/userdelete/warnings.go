package userdelete

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/text/human"
)

// maxNames limits the connectors and views in one warning.
const maxNames = 10

type warnings []string

func (w *warnings) addIf(applies bool, format string, a ...any) {
	if applies {
		*w = append(*w, fmt.Sprintf(format, a...))
	}
}

// Warnings describes the deletion of all of the user's credentials, the worst consequence first.
func (f *Facts) Warnings() []string {
	w := warnings(f.LoginWarnings())
	w.addIf(f.Sessions.OwnsCallersToken, "you are logged in with a delegation token of %q, which ends too", f.User)
	w = append(w, SessionWarnings(f.User, f.Sessions)...)
	w.addIf(len(f.owned) > 0, "%q owns %s; each stops until another user takes it over, as its status explains",
		f.User, list(f.owned))
	w.addIf(f.tokens > 0, "%q owns %s, which Ottla ends with the user",
		f.User, human.Count(f.tokens, "delegation token", "delegation tokens"))
	w.addIf(f.requested > 0,
		"%q has created %s for other users, which the deletion leaves valid; see `ottla token list`",
		f.User, human.Count(f.requested, "delegation token", "delegation tokens"))
	for _, u := range f.unknown {
		w.addIf(true, "cannot tell which %s %q has: %v", u.what, f.User, u.cause)
	}
	w.addIf(f.KeepsRights() && len(f.acls) > 0, "the name %q keeps %s; to remove what it keeps, "+
		"run `ottla user delete %s` after this deletion", f.User, f.rights(), human.ShellWord(f.User))
	return w
}

// LoginWarnings names what stops working when one credential of the user is deleted or replaced.
func (f *Facts) LoginWarnings() []string {
	var w warnings
	w.addIf(IsOwnerKey(f.User), "%q is not a user, but the key that signs the owners of connectors and views; "+
		"each one that it has signed would fail at its next start, and would have to be created again", f.User)
	w.addIf(len(f.signed) > 0, "the key has signed %s", list(f.signed))
	w.addIf(f.IsOperator, "you are logged in as %q, and would lock yourself out; "+
		"make sure first that another administrator can log in", f.User)
	w.addIf(f.Sessions.IsNodeLogin || f.Sessions.OfNodes > 0,
		"nodes log in to each other as %q; their connections stay open, but a node that restarts or reconnects "+
			"fails until its sasl.jaas.config has a valid login", f.User)
	w.addIf(len(f.loggingIn) > 0, "the login of %q is in the config of %s", f.User, list(f.loggingIn))
	return w
}

// SessionWarnings names the access that remains after the nodes have ended a user's sessions.
func SessionWarnings(user string, s admin.Sessions) []string {
	var w warnings
	w.addIf(len(s.Unsupported) > 0, "Apache Kafka leaves the connections of %q open; "+
		"to close them, restart these brokers: %s", user, human.IDs(s.Unsupported))
	w.addIf(len(s.Unknown) > 0, "cannot tell whether these brokers close the connections of %q: %s",
		user, human.IDs(s.Unknown))
	w.addIf(len(s.OtherLogins) > 0, "the name %q also logs in with %s; that login and its connections stay valid",
		user, strings.Join(s.OtherLogins, " and "))
	return w
}

// LostRights returns a sentence about the ACLs and roles that RemoveRights takes, or "" if there are none.
func (f *Facts) LostRights() string {
	if f.KeepsRights() || len(f.acls) == 0 {
		return ""
	}
	return fmt.Sprintf("the deletion of %q also removes %s", f.User, f.rights())
}

func (f *Facts) rights() string {
	var roles, parts []string
	for _, b := range f.acls {
		if role, isMembership := b.MemberOf(); isMembership {
			roles = append(roles, role)
		}
	}
	if rules := len(f.acls) - len(roles); rules > 0 {
		parts = append(parts, human.Count(rules, "ACL", "ACLs"))
	}
	if len(roles) > 0 {
		parts = append(parts, "its roles ("+list(roles)+")")
	}
	return strings.Join(parts, " and ")
}

func list(names []string) string { return human.List(slices.Sorted(slices.Values(names)), maxNames) }
