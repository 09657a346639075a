package api

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/security/token"
)

// A delegation token (KIP-48, KIP-373) is a temporary credential that a user can hand to, say, the workers of a batch
// job instead of a password or keytab. A client that has authenticated with a token may not use these APIs, or a stolen
// token could be used to obtain new tokens for ever.
//
// Requests that change tokens go to the controller after these checks, in order:
//
//	DELEGATION_TOKEN_REQUEST_NOT_ALLOWED   the client is unauthenticated, or authenticated with a token
//	DELEGATION_TOKEN_AUTHORIZATION_FAILED  the owner is another user, on whom the client lacks CreateTokens

// mayRequestTokens reports whether the client authenticated with SASL or a client certificate, and
// not with a delegation token. For a forwarded request only the token flag is checked, because the
// forwarding broker has already checked the client's connection.
func (c call) mayRequestTokens() bool {
	p := c.peer()
	switch {
	case p.token, p.host != "": // host is set if the connection has only assumed its principal; see assume.go
		return false
	case c.sender != nil, p.sasl != nil:
		return true
	}
	return c.Conn().TLS() != nil && p.principal != model.Anonymous()
}

// createToken handles CreateDelegationToken (key 38, versions 1 to 3). v3 can create a token for
// another user.
func (c call) createToken() {
	req := c.msg.(*kmsg.CreateDelegationTokenRequest)
	owner := controller.TokenOwner(req, c.principal())
	failed := func(code int16, _ *string) kmsg.Response {
		r := kmsg.NewPtrCreateDelegationTokenResponse()
		r.ErrorCode = code
		r.PrincipalType = owner.Type
		r.PrincipalName = owner.Name
		r.TokenRequesterPrincipalType = c.principal().Type
		r.TokenRequesterPrincipalName = c.principal().Name
		r.IssueTimestamp = -1
		r.ExpiryTimestamp = -1
		r.MaxTimestamp = -1
		r.HMAC = []byte{}
		return r
	}
	switch {
	case !c.mayRequestTokens():
		c.reply(failed(kerr.DelegationTokenRequestNotAllowed.Code, nil))
	case c.onController() && owner != c.principal() && !c.may(acl.CreateTokens, acl.User, owner.String()):
		c.reply(failed(denied(acl.User).Code, nil))
	default:
		c.forward(defaultTimeout, failed)
	}
}

// renewToken handles RenewDelegationToken (key 39, versions 1 and 2).
func (c call) renewToken() {
	c.forwardToken(func(code int16, _ *string) kmsg.Response {
		r := kmsg.NewPtrRenewDelegationTokenResponse()
		r.ErrorCode = code
		r.ExpiryTimestamp = -1
		return r
	})
}

// expireToken handles ExpireDelegationToken (key 40, versions 1 and 2).
func (c call) expireToken() {
	c.forwardToken(func(code int16, _ *string) kmsg.Response {
		r := kmsg.NewPtrExpireDelegationTokenResponse()
		r.ErrorCode = code
		r.ExpiryTimestamp = -1
		return r
	})
}

func (c call) forwardToken(failed func(code int16, why *string) kmsg.Response) {
	if !c.mayRequestTokens() {
		c.reply(failed(kerr.DelegationTokenRequestNotAllowed.Code, nil))
		return
	}
	c.forward(defaultTimeout, failed)
}

// describeTokens handles DescribeDelegationToken (key 41, versions 1 to 3). A client sees a token if the token names
// the client's principal, or if the client has Describe on the token or DescribeTokens on its owner (KIP-373).
func (c call) describeTokens() {
	req := c.msg.(*kmsg.DescribeDelegationTokenRequest)
	resp := kmsg.NewPtrDescribeDelegationTokenResponse()
	secret := c.s.cfg.Tokens
	switch {
	case !c.mayRequestTokens():
		resp.ErrorCode = kerr.DelegationTokenRequestNotAllowed.Code
	case !secret.On():
		resp.ErrorCode = kerr.DelegationTokenAuthDisabled.Code
	case req.Owners != nil && len(req.Owners) == 0: // null selects all tokens, an empty list none
	default:
		for t := range c.image().Tokens() {
			if matchesOwners(req, t) && c.mayDescribeToken(t) {
				resp.TokenDetails = append(resp.TokenDetails, describeToken(t, secret))
			}
		}
	}
	c.reply(resp)
}

// describeTokensOnController responds to DescribeDelegationToken like Kafka's controllers, which
// advertise the API but do not implement it.
func (c call) describeTokensOnController() {
	resp := kmsg.NewPtrDescribeDelegationTokenResponse()
	resp.ErrorCode = kerr.UnknownServerError.Code
	c.reply(resp)
}

func matchesOwners(req *kmsg.DescribeDelegationTokenRequest, t *record.DelegationTokenRecord) bool {
	for _, o := range req.Owners {
		if token.VisibleTo(t, model.Principal{Type: o.PrincipalType, Name: o.PrincipalName}) {
			return true
		}
	}
	return req.Owners == nil
}

func (c call) mayDescribeToken(t *record.DelegationTokenRecord) bool {
	return token.VisibleTo(t, c.principal()) || c.mayQuiet(acl.Describe, acl.DelegationToken, t.TokenID) ||
		c.mayQuiet(acl.DescribeTokens, acl.User, t.Owner)
}

func describeToken(
	t *record.DelegationTokenRecord, secret token.Secret,
) kmsg.DescribeDelegationTokenResponseTokenDetail {
	out := kmsg.NewDescribeDelegationTokenResponseTokenDetail()
	owner := principalOf(t.Owner)
	requester := principalOf(t.Requester)
	out.PrincipalType = owner.Type
	out.PrincipalName = owner.Name
	out.TokenRequesterPrincipalType = requester.Type
	out.TokenRequesterPrincipalName = requester.Name
	out.IssueTimestamp = t.IssueTimestamp
	out.ExpiryTimestamp = t.ExpirationTimestamp
	out.MaxTimestamp = t.MaxTimestamp
	out.TokenID = t.TokenID
	// The HMAC is the token's password. It is not stored in the metadata, but derived from the secret key.
	out.HMAC = secret.HMAC(t.TokenID)
	for _, text := range t.Renewers {
		p := principalOf(text)
		out.Renewers = append(out.Renewers,
			kmsg.DescribeDelegationTokenResponseTokenDetailRenewer{PrincipalType: p.Type, PrincipalName: p.Name})
	}
	return out
}

// principalOf parses a principal from a metadata record, which was validated when the record was
// written.
func principalOf(text string) model.Principal {
	p, err := model.ParsePrincipal(text)
	if err != nil {
		return model.Principal{Type: model.UserPrincipal, Name: text}
	}
	return p
}
