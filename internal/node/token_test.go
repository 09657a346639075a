package node_test

import (
	"bytes"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/token"
)

// as returns a client that is authenticated with PLAIN.
func (f *fixture) as(user, password string) client {
	f.t.Helper()
	c, err := f.secure(config.Plain, user, password)
	if err != nil {
		f.t.Fatal(err)
	}
	return c
}

// An authenticated user can create a token, and its owner and renewers can describe it.
func TestDelegationTokens(t *testing.T) {
	f := start(t, nil, withSASL(map[string]string{"delegation.token.secret.key": "s3cret"}))
	alice := f.as("alice", "wonder land")
	admin := f.as("admin", "admin-secret")
	made := make(map[int16]*kmsg.CreateDelegationTokenResponse)
	for version := int16(1); version <= 3; version++ {
		req := kmsg.NewPtrCreateDelegationTokenRequest()
		req.Renewers = append(req.Renewers,
			kmsg.CreateDelegationTokenRequestRenewer{PrincipalType: "User", PrincipalName: "admin"})
		made[version] = do[*kmsg.CreateDelegationTokenResponse](alice, req, version)
		r := made[version]
		if r.ErrorCode != 0 || r.PrincipalName != "alice" ||
			!bytes.Equal(r.HMAC, token.Secret("s3cret").HMAC(r.TokenID)) {
			t.Errorf("version %d: %+v", version, r)
		}
	}
	for version := int16(1); version <= 2; version++ {
		renew := kmsg.NewPtrRenewDelegationTokenRequest()
		expire := kmsg.NewPtrExpireDelegationTokenRequest()
		renew.HMAC = made[1].HMAC
		renew.RenewTimeMillis = -1
		r := do[*kmsg.RenewDelegationTokenResponse](admin, renew, version)
		if r.ErrorCode != 0 || r.ExpiryTimestamp < made[1].ExpiryTimestamp {
			t.Errorf("renewal version %d: %+v", version, r)
		}
		expire.HMAC = made[version].HMAC
		expire.ExpiryPeriodMillis = -1
		if r := do[*kmsg.ExpireDelegationTokenResponse](alice, expire, version); r.ErrorCode != 0 ||
			r.ExpiryTimestamp != -1 {
			t.Errorf("expiry version %d: %+v", version, r)
		}
		made[1] = made[3]
	}
	for version := int16(1); version <= 3; version++ {
		d := do[*kmsg.DescribeDelegationTokenResponse](admin, kmsg.NewPtrDescribeDelegationTokenRequest(), version)
		if len(d.TokenDetails) != 1 || d.TokenDetails[0].TokenID != made[3].TokenID ||
			d.TokenDetails[0].Renewers[0].PrincipalName != "admin" ||
			!bytes.Equal(d.TokenDetails[0].HMAC, made[3].HMAC) {
			t.Errorf("description version %d: %+v", version, d)
		}
		none := kmsg.NewPtrDescribeDelegationTokenRequest()
		none.Owners = []kmsg.DescribeDelegationTokenRequestOwner{{PrincipalType: "User", PrincipalName: "nobody"}}
		if d := do[*kmsg.DescribeDelegationTokenResponse](alice, none, version); d.ErrorCode != 0 ||
			len(d.TokenDetails) != 0 {
			t.Errorf("tokens of nobody, version %d: %+v", version, d)
		}
	}
}

// A user who requests a token for another owner can describe that token, without any ACL to
// describe the owner's tokens, but cannot renew it.
func TestATokenIsVisibleToItsRequester(t *testing.T) {
	f := start(t, nil, withACLs(map[string]string{"delegation.token.secret.key": "s3cret"}))
	alice := f.as("alice", "wonder land")
	admin := f.as("admin", "admin-secret")
	bob := "bob"
	create := kmsg.NewPtrCreateDelegationTokenRequest()
	create.OwnerPrincipalType = kmsg.StringPtr("User")
	create.OwnerPrincipalName = &bob
	r := do[*kmsg.CreateDelegationTokenResponse](alice, create, 3)
	if r.ErrorCode != kerr.DelegationTokenAuthorizationFailed.Code {
		t.Errorf("without CreateTokens: %+v", r)
	}
	allow := kmsg.NewPtrCreateACLsRequest()
	allow.Creations = []kmsg.CreateACLsRequestCreation{{
		ResourceType:        kmsg.ACLResourceTypeUser,
		ResourceName:        "User:bob",
		ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		Principal:           "User:alice",
		Host:                "*",
		Operation:           kmsg.ACLOperationCreateTokens,
		PermissionType:      kmsg.ACLPermissionTypeAllow,
	}}
	if r := do[*kmsg.CreateACLsResponse](admin, allow, 3).Results[0]; r.ErrorCode != 0 {
		t.Fatalf("%+v", r)
	}
	made := do[*kmsg.CreateDelegationTokenResponse](alice, create, 3)
	if made.ErrorCode != 0 || made.PrincipalName != bob || made.TokenRequesterPrincipalName != "alice" {
		t.Fatalf("%+v", made)
	}
	do[*kmsg.CreateDelegationTokenResponse](admin, create, 3) // alice must not be able to see this token
	for _, owner := range []string{"", bob, "alice"} {
		req := kmsg.NewPtrDescribeDelegationTokenRequest()
		if owner != "" {
			req.Owners = []kmsg.DescribeDelegationTokenRequestOwner{{PrincipalType: "User", PrincipalName: owner}}
		}
		d := do[*kmsg.DescribeDelegationTokenResponse](alice, req, 3)
		if len(d.TokenDetails) != 1 || d.TokenDetails[0].TokenID != made.TokenID {
			t.Errorf("tokens of %q: %+v", owner, d)
		}
	}
	renew := kmsg.NewPtrRenewDelegationTokenRequest()
	renew.HMAC = made.HMAC
	renew.RenewTimeMillis = -1
	if r := do[*kmsg.RenewDelegationTokenResponse](
		alice, renew, 2,
	); r.ErrorCode != kerr.DelegationTokenOwnerMismatch.Code {
		t.Errorf("renewal: %+v", r)
	}
}

func TestTokensRequireAuthentication(t *testing.T) {
	c := start(t, nil, map[string]string{"delegation.token.secret.key": "s3cret"}).dial()
	r := do[*kmsg.CreateDelegationTokenResponse](c, kmsg.NewPtrCreateDelegationTokenRequest(), 3)
	if r.ErrorCode != 64 || len(r.HMAC) != 0 || r.ExpiryTimestamp != -1 {
		t.Errorf("create: %+v", r)
	}
	if r := do[*kmsg.RenewDelegationTokenResponse](c, kmsg.NewPtrRenewDelegationTokenRequest(), 2); r.ErrorCode != 64 {
		t.Errorf("renew: %+v", r)
	}
	if r := do[*kmsg.ExpireDelegationTokenResponse](
		c, kmsg.NewPtrExpireDelegationTokenRequest(), 2,
	); r.ErrorCode != 64 {
		t.Errorf("expire: %+v", r)
	}
	if r := do[*kmsg.DescribeDelegationTokenResponse](
		c, kmsg.NewPtrDescribeDelegationTokenRequest(), 3,
	); r.ErrorCode != 64 {
		t.Errorf("describe: %+v", r)
	}
}

// scramLogin authenticates or reauthenticates with SCRAM-SHA-256, using explicit requests.
func (c client) scramLogin(login scram.Auth) {
	c.t.Helper()
	h := kmsg.NewPtrSASLHandshakeRequest()
	h.Mechanism = config.ScramSHA256
	if got := do[*kmsg.SASLHandshakeResponse](c, h, 1); got.ErrorCode != 0 {
		c.t.Fatalf("%+v", got)
	}
	session, msg, err := login.AsSha256Mechanism().Authenticate(c.t.Context(), "")
	for done := false; !done && err == nil; {
		req := kmsg.NewPtrSASLAuthenticateRequest()
		req.SASLAuthBytes = msg
		got := do[*kmsg.SASLAuthenticateResponse](c, req, 2)
		if got.ErrorCode != 0 {
			c.t.Fatalf("%s: %s", login.User, *got.ErrorMessage)
		}
		done, msg, err = session.Challenge(got.SASLAuthBytes)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// A connection that reauthenticates with a password no longer counts as token-authenticated.
func TestReauthenticationReplacesTokenAuthentication(t *testing.T) {
	f := start(t, nil, withSASL(map[string]string{
		"delegation.token.secret.key": "s3cret", "connections.max.reauth.ms": "60000",
	}))
	f.authenticatedManually("admin", "admin-secret").addUser(config.ScramSHA256, "alice", "wonder land", 4096)
	create := func(c client) *kmsg.CreateDelegationTokenResponse {
		return do[*kmsg.CreateDelegationTokenResponse](c, kmsg.NewPtrCreateDelegationTokenRequest(), 3)
	}
	made := create(f.authenticatedManually("alice", "wonder land"))
	c := f.dialTo("SASL_PLAINTEXT")
	c.scramLogin(scram.Auth{User: made.TokenID, Pass: token.Secret("s3cret").Password(made.TokenID), IsToken: true})
	if got := create(c); got.ErrorCode != kerr.DelegationTokenRequestNotAllowed.Code {
		t.Errorf("with a token: %+v", got)
	}
	c.scramLogin(scram.Auth{User: "alice", Pass: "wonder land"})
	if got := create(c); got.ErrorCode != 0 {
		t.Errorf("with a password after that: %+v", got)
	}
}
