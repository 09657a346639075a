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
	candidates := u.mechanisms(user, password)
	index, err := u.accepted(ctx, "password\x00"+user+"\x00"+password, func() (int, error) {
		_, index, err := u.login(ctx, u.cfg.Servers, u.cfg.Options, candidates, nil)
		return index, err
	})
	if err != nil {
		return nil, err
	}
	return candidates[index], nil
}

func (u *Users) mechanisms(user, password string) (all []sasl.Mechanism) {
	for _, name := range u.cfg.Mechanisms {
		all = append(all, Mechanism(name, user, password))
	}
	return all
}

// accepted calls login, unless it has succeeded for the same credentials within the cache time. Both return the index
// of the mechanism that the cluster has accepted.
func (u *Users) accepted(ctx context.Context, credentials string, login func() (int, error)) (int, error) {
	key := sha256.Sum256([]byte(u.salt + credentials))
	if g, ok := u.current(key); ok {
		return g.mechanism, nil
	}
	if err := u.beginLogin(ctx); err != nil {
		return 0, err
	}
	defer u.endLogin()
	if g, ok := u.current(key); ok { // by a request that was ahead of this one
		return g.mechanism, nil
	}

	expires := u.now().Add(u.cfg.CacheTime)
	mark := u.cfg.Sessions.Mark()
	index, err := login()
	if err != nil {
		return 0, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.remember(key, grant{expires: expires, mark: mark, mechanism: index})
	return index, nil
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
