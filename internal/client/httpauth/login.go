package httpauth

import (
	"context"
	"crypto/sha256"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/sasl"
)

// This file is for a service that connects to the brokers with its callers' credentials. A Kafka connection outlives a
// changed password, so the service must also check the credentials of each request.

// PasswordLogin returns the mechanism with which the cluster has accepted a password within the cache time, or
// ErrCredentials.
func (u *Users) PasswordLogin(ctx context.Context, user, password string) (sasl.Mechanism, error) {
	if by := (Caller{User: user, Password: password}); by.IsGuest() || !u.mayBeValid(by) {
		return nil, ErrCredentials
	}
	return u.accepted(ctx, "password\x00"+user+"\x00"+password, u.mechanisms(user, password))
}

// TokenLogin is PasswordLogin for an OAuth token.
func (u *Users) TokenLogin(ctx context.Context, token string) (sasl.Mechanism, error) {
	if !u.cfg.Tokens || token == "" {
		return nil, ErrCredentials
	}
	return u.accepted(ctx, "token\x00"+token, []sasl.Mechanism{bearer(token)})
}

func (u *Users) mechanisms(user, password string) (all []sasl.Mechanism) {
	for _, name := range u.cfg.Mechanisms {
		all = append(all, Mechanism(name, user, password))
	}
	return all
}

// accepted returns the first of the candidates that the cluster accepts. The credentials are the key in the cache.
func (u *Users) accepted(ctx context.Context, credentials string, candidates []sasl.Mechanism) (sasl.Mechanism, error) {
	key := sha256.Sum256([]byte(u.salt + credentials))
	if g, ok := u.current(key); ok {
		return candidates[g.mechanism], nil
	}
	if err := u.beginLogin(ctx); err != nil {
		return nil, err
	}
	defer u.endLogin()
	if g, ok := u.current(key); ok { // by a request that was ahead of this one
		return candidates[g.mechanism], nil
	}

	expires := u.now().Add(u.cfg.CacheTime)
	mark := u.cfg.Sessions.Mark()
	_, index, err := u.login(ctx, candidates, nil)
	if err != nil {
		return nil, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.remember(key, grant{expires: expires, mark: mark, mechanism: index})
	return candidates[index], nil
}

// beginLogin waits until fewer than maxLogins are running.
func (u *Users) beginLogin(ctx context.Context) error {
	select {
	case u.logins <- struct{}{}:
		return nil
	case <-time.After(loginTimeout):
		return errors.New("too many concurrent authentications")
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (u *Users) endLogin() { <-u.logins }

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
