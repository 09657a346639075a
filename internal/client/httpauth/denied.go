package httpauth

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"
	"time"
)

// Denied returns the permissions among needs that a user lacks. It checks all of them with one login, and returns
// ErrCredentials for a wrong password.
func (u *Users) Denied(ctx context.Context, user, password string, needs []Permission) (map[Permission]bool, error) {
	// NUL separates the fields of a PLAIN message, and of the cache key.
	if user == "" || password == "" || len(user)+len(password) > maxCredentialBytes ||
		strings.Contains(user+password, "\x00") {
		return nil, ErrCredentials
	}
	keyOf := func(topic string) [sha256.Size]byte {
		return sha256.Sum256([]byte(strings.Join([]string{u.salt, user, password, topic}, "\x00")))
	}
	uncached := func(need Permission) bool { return !u.cached(keyOf(need.Topic), need) }
	if !slices.ContainsFunc(needs, uncached) {
		return nil, nil
	}
	select {
	case u.logins <- struct{}{}:
		defer func() { <-u.logins }()
	case <-time.After(loginTimeout):
		return nil, errors.New("too many concurrent authentications")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if !slices.ContainsFunc(needs, uncached) { // by a request that was ahead of this one
		return nil, nil
	}
	expires := u.now().Add(u.cfg.CacheTime)
	granted, err := u.login(ctx, user, password, topicsOf(needs))
	u.mu.Lock()
	defer u.mu.Unlock()
	denied := map[Permission]bool{}
	for _, need := range needs {
		if err != nil {
			delete(u.cache, keyOf(need.Topic))
			continue
		}
		if len(u.cache) >= maxCached {
			clear(u.cache)
		}
		ops := granted.on(need.Topic)
		u.cache[keyOf(need.Topic)] = grant{ops, expires}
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

// rights are a user's authorized operations on the cluster and on some topics.
type rights struct {
	cluster int32
	topics  map[string]int32
}

func (r rights) on(topic string) operations {
	return operations{cluster: r.cluster, topic: r.topics[topic]}
}
