package httpsink

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect/internal/httpclient"
	"ottla.dev/ottla/connect/internal/jsonpointer"
)

// token is an OAuth access token. The zero value is not valid.
type token struct {
	value string
	renew time.Time // zero if its lifetime is unknown
}

func (t token) valid(now time.Time) bool {
	return t.value != "" && (t.renew.IsZero() || now.Before(t.renew))
}

// tokenError is a failure of the token endpoint. It never causes a record to be skipped.
type tokenError struct {
	err  error
	resp *httpclient.Response // nil if there is none
}

func (e tokenError) Error() string {
	return "cannot get a token from oauth2.token.url: " + e.err.Error()
}
func (e tokenError) Unwrap() error { return e.err }

// fetchToken uses the client credentials grant of RFC 6749.
func (s *sink) fetchToken(ctx context.Context) error {
	c := s.cfg
	header := http.Header{"Accept": {"application/json"}}
	form := url.Values{"grant_type": {"client_credentials"}}
	if scope := c.String("oauth2.client.scope"); scope != "" {
		form.Set("scope", scope)
	}
	id := c.String("oauth2.client.id")
	secret := c.String("oauth2.client.secret")
	if c.String("oauth2.client.auth.mode") == "header" {
		header.Set("Authorization", httpclient.BasicAuth(id, secret))
	} else {
		form.Set("client_id", id)
		if secret != "" {
			form.Set("client_secret", secret)
		}
	}
	maps.Copy(header, s.tokenHeader)
	header.Set("Content-Type", "application/x-www-form-urlencoded")
	requested := time.Now()
	resp, err := s.http.Do(ctx, httpclient.Request{
		Method: http.MethodPost, URL: c.String("oauth2.token.url"), Header: header, Body: []byte(form.Encode()),
		MaxResponse: 1 << 20, Secrets: append([]string{url.QueryEscape(secret)}, s.secrets...), SecretURL: true,
	})
	if err != nil {
		return tokenError{err: err}
	}
	if !resp.OK() {
		return tokenError{resp.Err(), resp}
	}
	property := c.String("oauth2.token.property")
	value, _ := jsonpointer.Pointer{property}.Text(resp.Body)
	if value == "" || strings.ContainsFunc(value, isControl) {
		// The body is not quoted: it may hold a token under another name.
		return tokenError{
			fmt.Errorf("the response (valid JSON: %t) has no token in the member %q; check oauth2.token.property",
				json.Valid(resp.Body), property),
			resp,
		}
	}
	s.token = token{value: value}
	expiresIn, _ := jsonpointer.Pointer{"expires_in"}.Text(resp.Body)
	if seconds, err := strconv.ParseUint(expiresIn, 10, 32); err == nil {
		s.token.renew = requested.Add(time.Duration(seconds) * time.Second / 10 * 9)
	}
	return nil
}
