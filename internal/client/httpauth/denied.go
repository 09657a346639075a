package httpauth

import (
	"context"
	"slices"
	"strings"
)

// Denied returns the permissions among needs that a caller lacks. It checks all of them with one login, and returns
// ErrCredentials for a wrong password or token, or for a guest where a login is required.
func (u *Users) Denied(ctx context.Context, by Caller, needs []Permission) (map[Permission]bool, error) {
	if by.Token != "" {
		token, err := u.readToken(by.Token) // before the cache, which can outlast the token
		if err != nil {
			return nil, err
		}
		by.User = token.User
	} else if !u.mayBeValid(by) {
		return nil, ErrCredentials
	}
	keyOf := u.cacheKeys(by)
	uncached := func(need Permission) bool { return !u.cached(keyOf(need.Topic), need) }
	if !slices.ContainsFunc(needs, uncached) {
		return nil, nil
	}
	if err := u.beginLogin(ctx); err != nil {
		return nil, err
	}
	defer u.endLogin()
	if !slices.ContainsFunc(needs, uncached) { // by a request that was ahead of this one
		return nil, nil
	}
	expires := u.now().Add(u.cfg.CacheTime)
	mark := u.cfg.Sessions.Mark()
	granted, err := u.rights(ctx, by, topicsOf(needs))
	u.mu.Lock()
	defer u.mu.Unlock()
	denied := map[Permission]bool{}
	for _, need := range needs {
		if err != nil {
			delete(u.cache, keyOf(need.Topic))
			continue
		}
		ops := granted.on(need.Topic)
		u.remember(keyOf(need.Topic), grant{operations: ops, expires: expires, mark: mark})
		if !ops.allow(need) {
			denied[need] = true
		}
	}
	return denied, err
}

func topicsOf(needs []Permission) (topics []string) {
	for _, need := range needs {
		if need.Topic != "" {
			topics = append(topics, need.Topic)
		}
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

func (u *Users) mayBeValid(by Caller) bool {
	if by.IsGuest() {
		return u.cfg.Guest != nil
	}
	both := by.User + by.Password
	// NUL separates the fields of a PLAIN message, and of the cache key.
	isWellFormed := by.User != "" && by.Password != "" && !strings.Contains(both, "\x00")
	return u.TakesPasswords() && isWellFormed && len(both) <= maxCredentialBytes
}

func (u *Users) rights(ctx context.Context, by Caller, topics []string) (granted Rights, err error) {
	if by.IsGuest() {
		ctx, cancel := context.WithTimeout(ctx, loginTimeout)
		defer cancel()
		return u.cfg.Guest(ctx, by, topics)
	}
	var groups []string
	if by.Token != "" {
		granted, err = u.tokenRights(ctx, by.Token, topics)
		groups = u.cfg.Tokens.groupsOf(by.Token)
	} else {
		granted, _, err = u.login(ctx, u.cfg.Servers, u.cfg.Options, u.mechanisms(by.User, by.Password), topics)
	}
	if err != nil || u.cfg.ByHost == nil {
		return granted, err
	}
	if atAddress, ok := u.cfg.ByHost(by, topics, groups...); ok {
		return atAddress, nil
	}
	return granted, nil
}
