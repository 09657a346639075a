package aclcheck

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// A PasswordChange sets the password of a user, who need not exist.
type PasswordChange struct {
	User string
	// Mechanism is the mechanism that the user is meant to log in with.
	Mechanism string
	// AlsoChanged has the other mechanisms whose credentials the same command replaces or deletes.
	AlsoChanged []string
	// Disconnect is set if the command ends the user's sessions, which shows that the user is meant to exist.
	Disconnect bool
}

// CheckPassword returns the findings on a new password.
func CheckPassword(change PasswordChange, state State) []finding.Finding {
	var r report
	principal := "User:" + change.User
	if state.IsNewUser(change.User) {
		switch hint := state.SimilarUser(change.User); {
		case change.Disconnect:
			r.add(finding.Warn, principal,
				"%q is a new user, so no old password stops working and no connection ends%s", change.User, hint)
		case hint != "":
			r.add(finding.Note, principal, "%q is a new user, so no old password stops working%s", change.User, hint)
		}
	}
	// The cluster may not know that these ACLs were a deleted user's, or they may be meant for the new user.
	isOther := func(b acl.Binding) bool { return b.Principal != principal || b.Permission != acl.Allow }
	if n := len(slices.DeleteFunc(slices.Clone(state.ACLs), isOther)); n > 0 && state.IsNewUser(change.User) {
		r.add(finding.Note, principal, "the new user %q gets the %s that the name already has; see %s",
			change.User, human.Count(n, "ACL", "ACLs"), finding.Ottla("acl list"))
	}
	if len(state.Mechanisms) > 0 && !slices.Contains(state.Mechanisms, change.Mechanism) {
		r.add(finding.Note, principal, "%q cannot log in with %s yet, because no listener enables it; "+
			"the brokers' sasl.enabled.mechanisms has %s", change.User, change.Mechanism,
			strings.Join(state.Mechanisms, ", "))
	}
	for _, c := range state.Credentials {
		isChanged := c.Mechanism == change.Mechanism || slices.Contains(change.AlsoChanged, c.Mechanism)
		if c.User == change.User && !isChanged {
			r.add(finding.Note, principal, "the %s password of %q stays valid; "+
				"if it has leaked, %s replaces the passwords of all mechanisms",
				c.Mechanism, c.User, finding.Ottla("user create %s --disconnect", c.User))
		}
	}
	return r.findings
}

// IsNewUser reports whether a user is known to have no credential.
func (s State) IsNewUser(user string) bool {
	return s.KnowsCredentials && !slices.Contains(usersOf(s.Credentials), user)
}

// SimilarUser returns "; did you mean …?" with the user of whose name user is probably a misspelling, or "".
func (s State) SimilarUser(user string) string { return didYouMean(user, usersOf(s.Credentials)) }

func usersOf(credentials []admin.Credential) (users []string) {
	for _, c := range credentials {
		users = append(users, c.User)
	}
	return users
}
