package controller

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/deleteduser"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/sasl"
)

// This file stores and deletes the credentials with which users authenticate through SASL/SCRAM (KIP-554). They are
// kept in the metadata log, so a new password reaches every broker without a restart. Every node has a copy of that
// log, which is why it gets only keys that can verify a login, and not the salted password, with which a reader could
// log in.

// A credential identifies a SCRAM credential by user and mechanism.
type credential struct {
	user      string
	mechanism int8
}

// alterScram handles AlterUserScramCredentials v0. As in Kafka, a request may alter each user only
// once, even for different mechanisms. Only StoredKey and ServerKey (RFC 5802) are stored, not the
// salted password.
func (c *Controller) alterScram(env Env, req *kmsg.AlterUserSCRAMCredentialsRequest) Result {
	resp := kmsg.NewPtrAlterUserSCRAMCredentialsResponse()
	var users []string
	errs := map[string]*apiError{}
	recs := map[string][]record.Metadata{}
	seen := map[string]bool{}
	// The response has one result per user, so collect the changes by user, in request order, and keep each user's
	// first error.
	add := func(k credential, r record.Metadata, e *apiError) {
		if _, known := recs[k.user]; !known {
			users = append(users, k.user)
		}
		if e == nil && seen[k.user] {
			e = reject(kerr.DuplicateResource, "A user credential cannot be altered twice in the same request")
		}
		seen[k.user] = true
		if e != nil && errs[k.user] == nil {
			errs[k.user] = e
		}
		recs[k.user] = append(recs[k.user], r)
	}
	for _, d := range req.Deletions {
		k := credential{d.Name, d.Mechanism}
		r, e := removeCredential(env.Image, k)
		add(k, r, e)
	}
	for i := range req.Upsertions {
		u := &req.Upsertions[i]
		k := credential{u.Name, u.Mechanism}
		r, e := newCredential(k, u)
		add(k, r, e)
	}

	// Write a user's records only if none of that user's changes has failed. Other users are unaffected.
	var out []record.Metadata
	revoked := map[string]bool{} // by principal
	var deleted []string         // principals
	disconnects := asksToDisconnect(req)
	if disconnects {
		resp.UnknownTags.Set(ottlatag.Disconnect, nil)
	}
	for _, user := range users {
		rr := kmsg.NewAlterUserSCRAMCredentialsResponseResult()
		rr.User = user
		if e := errs[user]; e != nil {
			rr.ErrorCode = e.code
			rr.ErrorMessage = text(e.text)
		} else {
			change, revokes := credentialChange(env.Image.CredentialsOf(user), recs[user][0], disconnects)
			out = append(out, change...)
			if revokes {
				revoked["User:"+user] = true
			}
			if _, isUpsert := recs[user][0].(*record.UserScramCredentialRecord); isUpsert {
				out = append(out, deleteduser.ForgetAll(env.Image, "User:"+user)...)
			} else if revokes {
				deleted = append(deleted, "User:"+user)
			}
		}
		resp.Results = append(resp.Results, rr)
	}
	if defaults.Adopted(env.Image) { // only then does every node stop the users' connectors
		out = append(out, deleteduser.Delete(env.Image, deleted)...)
	}
	return Result{Records: append(out, removeTokensOf(env.Image, revoked)...), Response: resp}
}

// removeCredential returns the record that removes a credential, and an error if there is no such credential.
func removeCredential(img *image.Image, k credential) (record.Metadata, *apiError) {
	r := record.NewRemoveUserScramCredentialRecord()
	r.Name = k.user
	r.Mechanism = k.mechanism
	e := checkCredential(k)
	if _, exists := img.ScramUser(k.user, k.mechanism); e == nil && !exists {
		e = reject(kerr.ResourceNotFound, "Attempt to delete a user credential that does not exist")
	}
	return r, e
}

func asksToDisconnect(req *kmsg.AlterUserSCRAMCredentialsRequest) (asks bool) {
	req.UnknownTags.Each(func(tag uint32, _ []byte) { asks = asks || tag == ottlatag.Disconnect })
	return asks
}

// credentialChange returns the records for one change to a user's credentials, and whether they end the user's
// sessions. Nodes end sessions when a user loses the last credential. A new password with disconnects therefore removes
// all credentials and stores them again, in one batch, so that no image lacks the user.
func credentialChange(
	have []*record.UserScramCredentialRecord, change record.Metadata, disconnects bool,
) (out []record.Metadata, revokes bool) {
	next, isUpsert := change.(*record.UserScramCredentialRecord)
	if !isUpsert || !disconnects {
		return []record.Metadata{change}, !isUpsert && len(have) == 1
	}
	for _, old := range have {
		r := record.NewRemoveUserScramCredentialRecord()
		r.Name = old.Name
		r.Mechanism = old.Mechanism
		out = append(out, r)
	}
	for _, old := range have {
		if old.Mechanism != next.Mechanism {
			out = append(out, old)
		}
	}
	return append(out, next), len(have) > 0
}

// removeTokensOf removes the delegation tokens of some principals. Apache Kafka keeps them, but whoever has had a
// leaked password could then go on with a token that they have created.
func removeTokensOf(img *image.Image, owners map[string]bool) (out []record.Metadata) {
	if len(owners) == 0 {
		return nil
	}
	for t := range img.Tokens() {
		if owners[t.Owner] {
			r := record.NewRemoveDelegationTokenRecord()
			r.TokenID = t.TokenID
			out = append(out, r)
		}
	}
	return out
}

func checkCredential(k credential) *apiError {
	if k.user == "" {
		return reject(kerr.UnacceptableCredential, "Username must not be empty")
	}
	if sasl.ScramName(k.mechanism) == "" {
		return reject(kerr.UnsupportedSaslMechanism, "Unknown SCRAM mechanism %d", k.mechanism)
	}
	return nil
}

// newCredential validates a new credential, and returns the record with its derived keys.
func newCredential(k credential, u *kmsg.AlterUserSCRAMCredentialsRequestUpsertion) (record.Metadata, *apiError) {
	if e := checkCredential(k); e != nil {
		return nil, e
	}
	switch {
	case u.Iterations < sasl.MinIterations:
		return nil, reject(kerr.UnacceptableCredential, "Too few iterations")
	case u.Iterations > sasl.MaxIterations:
		return nil, reject(kerr.UnacceptableCredential, "Too many iterations")
	case len(u.Salt) == 0 || len(u.SaltedPassword) == 0:
		return nil, reject(kerr.UnacceptableCredential, "Salt and salted password must not be empty")
	}
	mechanism := sasl.ScramName(k.mechanism)
	return sasl.CredentialOf(mechanism, u.SaltedPassword, u.Salt, int(u.Iterations)).Record(k.user, mechanism), nil
}
