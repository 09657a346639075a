// Package token implements delegation tokens (KIP-48). A token consists of an ID, which the
// metadata log stores with its owner and timestamps, and an HMAC of the ID, which the holder uses
// as a password and which is never stored.
//
// The HMAC's key is delegation.token.secret.key, which all nodes share and no client knows. A node
// can therefore verify every token from the metadata, but the metadata alone is not enough to
// authenticate.
//
// The package is pure and safe for concurrent use. Callers: package controller creates, renews and
// expires tokens, and package api describes them and authenticates clients with them.
package token

import (
	"crypto/hmac"
	"crypto/sha512"
	"encoding/base64"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// Secret is delegation.token.secret.key. It is empty if delegation tokens are disabled.
type Secret string

// On reports whether delegation tokens are enabled.
func (s Secret) On() bool { return s != "" }

// HMAC returns a token's 64-byte HMAC-SHA-512, computed over its ID.
func (s Secret) HMAC(id string) []byte {
	m := hmac.New(sha512.New, []byte(s))
	m.Write([]byte(id))
	return m.Sum(nil)
}

// Password returns a token's HMAC in base64, which is its SCRAM password.
func (s Secret) Password(id string) string { return base64.StdEncoding.EncodeToString(s.HMAC(id)) }

// Expires returns the earlier of a token's expiry time and its maximum lifetime.
func Expires(t *record.DelegationTokenRecord) time.Time {
	return time.UnixMilli(min(t.ExpirationTimestamp, t.MaxTimestamp))
}

// Expired reports whether a token has expired.
func Expired(t *record.DelegationTokenRecord, now time.Time) bool {
	return now.After(Expires(t))
}

// IsOwnerOrRenewer reports whether a principal is the token's owner or one of its renewers.
func IsOwnerOrRenewer(t *record.DelegationTokenRecord, principal model.Principal) bool {
	text := principal.String()
	return t.Owner == text || slices.Contains(t.Renewers, text)
}

// VisibleTo reports whether a principal may describe the token: its owner, a renewer, or the
// requester who created it for the owner and may neither renew nor expire it.
func VisibleTo(t *record.DelegationTokenRecord, principal model.Principal) bool {
	return IsOwnerOrRenewer(t, principal) || t.Requester == principal.String()
}
