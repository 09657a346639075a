package rest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"ottla.dev/ottla/internal/sys/objstore"
)

const (
	defaultScope         = "catalog"
	defaultTokenLifetime = time.Hour
	// renewalMargin is how long before their expiry tokens and storage credentials are renewed.
	renewalMargin = 5 * time.Minute
)

// renewalTime returns when to replace something that expires.
func renewalTime(now, expiry time.Time) time.Time {
	return expiry.Add(-min(renewalMargin, expiry.Sub(now)/2))
}

// A tokenCache holds the OAuth2 access token. Its lock is held during a renewal, so that there is only one.
type tokenCache struct {
	mu      sync.Mutex
	token   string
	renewAt time.Time
}

func (c *Client) authenticate(req *http.Request, tableToken string, payload []byte) error {
	switch {
	case tableToken != "":
		req.Header.Set("Authorization", "Bearer "+tableToken)
	case c.settings.auth == authBasic:
		req.SetBasicAuth(c.properties["rest.auth.basic.username"], c.properties["rest.auth.basic.password"])
	case c.settings.auth == authOAuth2, c.settings.auth == authGoogle:
		token, err := c.token(req.Context())
		if err != nil {
			return err
		}
		req.Header.Set("Authorization", "Bearer "+token)
	}
	if !c.settings.sigV4 {
		return nil
	}
	signer, err := c.signer(req.Context())
	if err != nil {
		return err
	}
	signer.sign(req, payload, time.Now())
	return nil
}

func (c *Client) token(ctx context.Context) (string, error) {
	if c.google != nil {
		token, err := c.google(ctx)
		if err != nil {
			return "", &requestError{transient: !objstore.IsPermanent(err), message: err.Error()}
		}
		return token, nil
	}
	if c.properties["credential"] == "" {
		return c.properties["token"], nil
	}
	c.tokens.mu.Lock()
	defer c.tokens.mu.Unlock()
	now := time.Now()
	if now.Before(c.tokens.renewAt) {
		return c.tokens.token, nil
	}
	token, lifetime, err := c.requestToken(ctx)
	if failure, ok := errors.AsType[*requestError](err); ok {
		// The status is that of the token endpoint, and the catalog has not received the caller's request.
		return "", &requestError{
			transient: failure.transient,
			message:   "cannot get an OAuth2 token: " + failure.message,
		}
	}
	if err != nil {
		return "", fmt.Errorf("cannot get an OAuth2 token: %w", err)
	}
	c.tokens.token = token
	c.tokens.renewAt = renewalTime(now, now.Add(lifetime))
	return token, nil
}

// discardToken makes the next request get a new token, and reports whether it can.
func (c *Client) discardToken() bool {
	c.tokens.mu.Lock()
	defer c.tokens.mu.Unlock()
	c.tokens.renewAt = time.Time{}
	return c.settings.auth == authOAuth2 && c.properties["credential"] != ""
}

// splitCredential parses "ID:SECRET" or "SECRET".
func splitCredential(credential string) (id, secret string) {
	id, secret, hasID := strings.Cut(credential, ":")
	if !hasID {
		return "", credential
	}
	return id, secret
}

// requestToken uses the client credentials grant, also for renewals: many servers lack the token exchange.
// It does not use package oauth2, whose errors repeat the response, and which sends no custom headers.
func (c *Client) requestToken(ctx context.Context) (token string, lifetime time.Duration, err error) {
	id, secret := splitCredential(c.properties["credential"])
	form := url.Values{}
	for name, value := range map[string]string{
		"grant_type":    "client_credentials",
		"client_id":     id,
		"client_secret": secret,
		"scope":         cmp.Or(c.properties["scope"], defaultScope),
		"audience":      c.properties["audience"],
		"resource":      c.properties["resource"],
	} {
		if value != "" {
			form.Set(name, value)
		}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.settings.tokenURL, strings.NewReader(form.Encode()))
	if err != nil {
		return "", 0, err
	}
	_, settings := c.effective()
	maps.Copy(req.Header, settings.headers)
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	var response struct {
		Token     string      `json:"access_token"`
		ExpiresIn json.Number `json:"expires_in"` // some servers send a string
	}
	if err := c.exchange(req, &response); err != nil {
		return "", 0, err
	}
	if response.Token == "" {
		return "", 0, errors.New("the response has no access_token; check oauth2-server-uri")
	}
	seconds, err := response.ExpiresIn.Int64()
	if err != nil || seconds <= 0 {
		return response.Token, defaultTokenLifetime, nil
	}
	return response.Token, time.Duration(seconds) * time.Second, nil
}
