package api

import (
	"iter"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/security/token"
)

// Users looks up SCRAM credentials and delegation tokens in the current metadata image. The fields
// Formatted and Own let controllers authenticate to each other before they have formed the quorum
// that stores their credentials.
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

// all yields the valid credentials for a mechanism, starting with those in the metadata.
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
	return sasl.Token{Owner: principalOf(t.Owner), Secret: u.Secret.Password(id), Expires: token.Expires(t)}, true
}
