package api

import (
	"iter"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/security/token"
)

// Users gives the SASL mechanisms the SCRAM credentials and delegation tokens in the current metadata image.
//
// The image alone would not let a new cluster start. Controllers that use SCRAM must authenticate to each other to form
// a quorum, but there is no metadata until they have formed it. The fields Formatted and Own break that cycle. A
// credential in the metadata always takes precedence over them.
type Users struct {
	Image func() *image.Image
	// Secret is the secret key for delegation tokens. If it is empty, tokens are disabled.
	Secret token.Secret
	// Formatted holds the bootstrap credentials from formatting the storage. They are valid only
	// until the cluster has metadata, which then either contains them or reflects their deletion.
	Formatted []*record.UserScramCredentialRecord
	// Own is the credential that this node authenticates with, which its peers share, or nil. It is
	// valid while the metadata has no credential for that user.
	Own *record.UserScramCredentialRecord
}

// NewUser derives a SCRAM credential record from a password.
func NewUser(name, mechanism, password string) *record.UserScramCredentialRecord {
	return sasl.NewCredential(mechanism, password, sasl.NewSalt(), sasl.MinIterations).Record(name, mechanism)
}

// all yields the valid credentials for a mechanism, in the order of precedence: the metadata, Own, Formatted.
func (u *Users) all(mechanism string) iter.Seq[*record.UserScramCredentialRecord] {
	number := sasl.ScramNumber(mechanism)
	img := u.Image()
	return func(yield func(*record.UserScramCredentialRecord) bool) {
		for r := range img.ScramUsers() {
			if r.Mechanism == number && !yield(r) {
				return
			}
		}
		if o := u.Own; o != nil && o.Mechanism == number && !yield(o) {
			return
		}
		// Once the cluster has metadata, a bootstrap user that an operator has deleted must stay deleted.
		if img.Feature(feature.MetadataVersion) > 0 {
			return
		}
		for _, r := range u.Formatted {
			if r.Mechanism == number && !yield(r) {
				return
			}
		}
	}
}

// Credential implements sasl.Users.
func (u *Users) Credential(user, mechanism string) (sasl.Credential, bool) {
	if r, ok := u.Image().ScramUser(user, sasl.ScramNumber(mechanism)); ok {
		return sasl.FromRecord(r), true
	}
	if u.Own == nil && len(u.Formatted) == 0 {
		return sasl.Credential{}, false
	}
	for r := range u.all(mechanism) {
		if r.Name == user {
			return sasl.FromRecord(r), true
		}
	}
	return sasl.Credential{}, false
}

// Any implements sasl.Users.
func (u *Users) Any(mechanism string) (sasl.Credential, bool) {
	for r := range u.all(mechanism) {
		return sasl.FromRecord(r), true
	}
	return sasl.Credential{}, false
}

// Token implements sasl.Users.
func (u *Users) Token(id string) (sasl.Token, bool) {
	t, ok := u.Image().Token(id)
	if !ok || !u.Secret.On() {
		return sasl.Token{}, false
	}
	// A stored token may have any principal as its owner, because Apache Kafka issues such tokens. But no client may
	// log in as a group.
	if _, isGroup := acl.GroupName(t.Owner); isGroup {
		return sasl.Token{}, false
	}
	return sasl.Token{Owner: principalOf(t.Owner), Secret: u.Secret.Password(id), Expires: token.Expires(t)}, true
}
