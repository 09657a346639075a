package httpauth

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/golang-jwt/jwt/v5"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
)

// An application that has only an OAuth token sends it to the schema registry. The registry does not verify the token.
// It logs in to a broker with it, so a service needs no keys of the identity provider, and accepts the same tokens as
// the cluster.

// expiryMargin is how long before its expiry a token is rejected. In a token's last second, franz-go authenticates
// again before every request, and Apache Kafka allows that only once a second. The margin also lets an accepted write
// reach the broker before connections.max.reauth.ms closes the connection.
const expiryMargin = time.Second

// ErrExpired is the ErrCredentials of a token that has expired.
var ErrExpired error = rejection("the token has expired")

// A rejection is an ErrCredentials with a message of its own.
type rejection string

func (r rejection) Error() string      { return string(r) }
func (rejection) Is(target error) bool { return target == ErrCredentials }

// A TokenListener is a listener of the cluster that accepts OAUTHBEARER.
type TokenListener struct {
	Servers []string
	Options []kgo.Opt // such as a TLS dialer, but no SASL mechanism
	// NameClaim is the claim from which the brokers take the user's name. The default is sub.
	NameClaim string
	// Groups, if not nil, returns the groups of users that the brokers read from a token.
	Groups func(token string) []string
}

// A Token describes an OAuth token that the cluster has accepted.
type Token struct {
	User    string
	Groups  []string
	Expires time.Time // from then on, a service must answer with ErrExpired
	Options []kgo.Opt // connect to the cluster with the token
}

// TakesTokens reports whether callers can log in with an OAuth token. It is safe to call on nil.
func (u *Users) TakesTokens() bool { return u != nil && u.cfg.Tokens != nil }

// TokenLogin is PasswordLogin for an OAuth token.
func (u *Users) TokenLogin(ctx context.Context, text string) (Token, error) {
	token, err := u.readToken(text)
	if err != nil {
		return Token{}, err
	}
	_, err = u.accepted(ctx, "token\x00"+text, func() (int, error) {
		_, err := u.tokenRights(ctx, text, nil)
		return 0, err
	})
	if err != nil {
		return Token{}, err
	}
	l := u.cfg.Tokens
	token.Groups = l.groupsOf(text)
	token.Options = slices.Concat(l.Options, []kgo.Opt{kgo.SeedBrokers(l.Servers...), kgo.SASL(bearer(text))})
	return token, nil
}

func (l *TokenListener) groupsOf(token string) []string {
	if l.Groups == nil {
		return nil
	}
	return l.Groups(token)
}

// readToken returns the user and the expiry that a token claims. They can be trusted only once a broker has accepted
// the token.
func (u *Users) readToken(text string) (Token, error) {
	if !u.TakesTokens() {
		return Token{}, ErrCredentials
	}
	claims := jwt.MapClaims{}
	_, _, err := jwt.NewParser().ParseUnverified(text, claims)
	if err != nil || strings.ContainsFunc(text, unicode.IsControl) { // they separate the fields of a SASL message
		return Token{}, rejection("the token is not a JWT")
	}
	expires, _ := claims.GetExpirationTime()
	if expires == nil {
		return Token{}, rejection("the token has no expiry (exp)")
	}
	token := Token{Expires: expires.Add(-expiryMargin)}
	token.User, _ = claims[cmp.Or(u.cfg.Tokens.NameClaim, "sub")].(string) // the broker requires it
	if !u.now().Before(token.Expires) {
		return Token{}, ErrExpired
	}
	return token, nil
}

// tokenRights logs in with a token.
func (u *Users) tokenRights(ctx context.Context, text string, topics []string) (Rights, error) {
	l := u.cfg.Tokens
	granted, _, err := u.login(ctx, l.Servers, l.Options, []sasl.Mechanism{bearer(text)}, topics)
	if err == nil {
		return granted, nil
	}
	_, meanwhile := u.readToken(text)
	switch {
	case meanwhile != nil, errors.Is(err, kerr.IllegalSaslState): // see expiryMargin; the broker's clock may be ahead
		err = ErrExpired
	case errors.Is(err, ErrCredentials):
		err = rejection("the broker has rejected the token; its log has the cause")
	case errors.Is(err, kerr.UnsupportedSaslMechanism):
		err = rejection("the broker's listener accepts no OAuth tokens; send a password")
	}
	return Rights{}, err
}

// bearer is OAUTHBEARER with a fixed token. It acknowledges the broker's error challenge (RFC 7628, section 3.2.3), so
// that a bad token ends in SASL_AUTHENTICATION_FAILED and can be told from an outage.
type bearer string

func (bearer) Name() string { return "OAUTHBEARER" }

func (b bearer) Authenticate(context.Context, string) (sasl.Session, []byte, error) {
	return b, []byte("n,,\x01auth=Bearer " + b + "\x01\x01"), nil
}

func (bearer) Challenge(failure []byte) (done bool, response []byte, _ error) {
	if len(failure) > 0 {
		return false, []byte{1}, nil
	}
	return true, nil, nil
}
