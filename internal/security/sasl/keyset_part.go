package sasl

import (
	"errors"
	"fmt"
	"net/url"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
)

// Parts reports whether the server can verify OAuth tokens. It is empty without OAUTHBEARER, and does no I/O.
func (s *Server) Parts(listener string) (parts []condition.Part) {
	for _, k := range s.keys {
		parts = append(parts, k.part(listener))
	}
	return parts
}

func (k *keySet) part(listener string) condition.Part {
	k.mu.RLock()
	defer k.mu.RUnlock()
	source := url.URL{Scheme: k.url.Scheme, Host: k.url.Host, Path: k.url.Path} // the rest may hold a secret
	p := condition.Part{
		Kind:      condition.Login,
		Name:      listener + "/" + config.OAuthBearer,
		Detail:    "signing keys from " + source.String(),
		Essential: true,
	}
	switch {
	case len(k.keys) > 0: // the last keys stay in use while the identity provider is down
		p.State = condition.Working
	case k.failure == nil:
		p.State = condition.Starting
	default:
		cause := k.failure
		if withURL, ok := errors.AsType[*url.Error](cause); ok {
			cause = withURL.Err
		}
		p.State = condition.Failed
		p.PublicCause = "no OAuth signing keys (JWKS) could be loaded, so every token is rejected"
		p.Cause = fmt.Sprintf("%s: %s: %v", p.PublicCause, &source, cause)
		p.Fix = "check the identity provider, sasl.oauthbearer.jwks.endpoint.url and the ssl.* options in " +
			"sasl.jaas.config; the node keeps trying"
	}
	return p
}

// InheritKeys takes over the signing keys that a listener's previous server has loaded from the same URL. Otherwise a
// change of any SASL property would end all OAuth logins while the identity provider is down. Call it before Run.
func (s *Server) InheritKeys(previous *Server) {
	for _, k := range s.keys {
		for _, old := range previous.keys {
			if k.keys == nil && k.url.String() == old.url.String() {
				old.mu.RLock()
				k.keys = old.keys
				old.mu.RUnlock()
			}
		}
	}
}
