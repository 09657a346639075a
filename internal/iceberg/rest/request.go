package rest

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/retry/httpretry"
)

const (
	// idleTimeout is short, because a commit on a connection that the server has just closed has an unknown outcome.
	idleTimeout  = 15 * time.Second
	firstBackoff = 200 * time.Millisecond
	// maxQuotedBytes is the most of a server's error message that an error repeats.
	maxQuotedBytes = 500
	// minSecretBytes keeps a very short value from being replaced wherever its letters occur.
	minSecretBytes = 4
	// statusTokenExpired is the protocol's own alternative to status 401.
	statusTokenExpired = 419
)

// A requestError is a failed request. It is an iceberg.ErrUnavailable if a later attempt may succeed.
type requestError struct {
	status     int  // 0 without a complete response
	sent       bool // the catalog may have received the request
	transient  bool
	message    string
	retryAfter time.Duration // the wait that the response requests
}

func (e *requestError) Error() string { return e.message }

func (e *requestError) Is(target error) bool {
	return target == iceberg.ErrUnavailable && e.transient ||
		target == iceberg.ErrInvalid && e.status == http.StatusBadRequest
}

// mayHaveTakenEffect includes status 503, which a proxy also returns when the catalog has not responded in time.
func (e *requestError) mayHaveTakenEffect() bool {
	rejected := e.status >= http.StatusMultipleChoices && e.status < http.StatusInternalServerError
	return e.sent && (!rejected || e.status == http.StatusRequestTimeout)
}

// statusOf returns the HTTP status of a failed request to the catalog, or 0.
func statusOf(err error) int {
	if failure, ok := errors.AsType[*requestError](err); ok {
		return failure.status
	}
	return 0
}

// call sends body as JSON, and decodes the response into result. Either may be nil.
func (c *Client) call(ctx context.Context, method, address string, body, result any) error {
	return c.callWithToken(ctx, "", method, address, body, result)
}

// callWithToken is call with the token of a table, unless that is empty.
func (c *Client) callWithToken(ctx context.Context, token, method, address string, body, result any) error {
	var payload []byte
	if body != nil {
		var err error
		payload, err = json.Marshal(body)
		if err != nil {
			return err
		}
	}
	renewed := false
	_, settings := c.effective()
	failures := 0
	var err error
	for attempt := range retry.Doubling(firstBackoff, time.Minute).Loop(ctx) {
		err = c.attempt(ctx, token, method, address, payload, result)
		failure, ok := errors.AsType[*requestError](err)
		if !ok {
			return err
		}
		unauthorized := failure.status == http.StatusUnauthorized || failure.status == statusTokenExpired
		if unauthorized && token == "" && !renewed && c.discardToken() {
			renewed = true
			attempt.SetPause(0)
			continue
		}
		failures++
		repeatable := method == http.MethodGet || !failure.mayHaveTakenEffect()
		if !failure.transient || !repeatable || failures > settings.retries {
			return err
		}
		attempt.SetPause(max(attempt.Pause(), failure.retryAfter))
	}
	return err
}

func (c *Client) attempt(ctx context.Context, token, method, address string, payload []byte, result any) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	_, settings := c.effective()
	ctx, cancel := context.WithTimeout(ctx, settings.timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(payload))
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "application/json")
	if payload != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	maps.Copy(req.Header, settings.headers)
	if err := c.authenticate(req, token, payload); err != nil {
		return err
	}
	return c.exchange(req, result)
}

// exchange sends a request. Its error is a *requestError.
func (c *Client) exchange(req *http.Request, result any) error {
	failure := &requestError{sent: true, transient: true}
	fail := func(cause string) error {
		target := url.URL{Scheme: req.URL.Scheme, Host: req.URL.Host, Path: req.URL.Path}
		failure.message = fmt.Sprintf("%s %s: %s", req.Method, &target, c.quote(cause, req))
		return failure
	}
	resp, err := c.http.Do(req)
	if err != nil {
		if dial, ok := errors.AsType[*net.OpError](err); ok && dial.Op == "dial" {
			failure.sent = false
		}
		if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); untrusted {
			*failure = requestError{}
			return fail(errors.Unwrap(err).Error() + "; name the catalog's certificate authority in SSL_CERT_FILE")
		}
		return fail(errors.Unwrap(err).Error()) // without the url.Error, which repeats the request
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, iceberg.MaxMetadataBytes))
	if err != nil {
		return fail("incomplete response: " + err.Error())
	}
	failure.status = resp.StatusCode
	failure.retryAfter = httpretry.After(resp.Header, time.Now())
	failure.transient = httpretry.Transient(resp.StatusCode)
	if resp.StatusCode >= http.StatusMultipleChoices {
		return fail(fmt.Sprintf("HTTP %d: %s", resp.StatusCode, describe(resp, body)))
	}
	if result == nil {
		return nil
	}
	if err := json.Unmarshal(body, result); err != nil {
		return fail("the response is not that of an Iceberg REST catalog: " + err.Error())
	}
	return nil
}

// describe returns the cause that an error response states, in the form of the catalog, of OAuth2 or of AWS.
func describe(resp *http.Response, body []byte) string {
	var catalog struct {
		Error struct{ Type, Message string }
	}
	var other struct {
		Error       string
		Description string `json:"error_description"`
		Message     string
	}
	cause := http.StatusText(resp.StatusCode)
	if json.Unmarshal(body, &catalog) == nil && catalog.Error.Message != "" {
		cause = catalog.Error.Type + ": " + catalog.Error.Message
	} else if json.Unmarshal(body, &other) == nil && other.Error+other.Message != "" {
		cause = strings.TrimSpace(other.Error + " " + other.Description + other.Message)
	}
	if resp.StatusCode == http.StatusUnauthorized {
		return cause + "; check the catalog properties credential, token and rest.auth.type"
	}
	if target, err := resp.Location(); err == nil {
		return fmt.Sprintf("%s to %s://%s%s; redirects are not followed, so correct the uri",
			cause, target.Scheme, target.Host, target.Path)
	}
	return cause
}

// quote removes the secrets of the properties and of a request from a text that a server has sent, and shortens it.
func (c *Client) quote(text string, req *http.Request) string {
	var secrets []string
	for _, header := range []string{"Authorization", relocatedAuthorization, sessionTokenHeader} {
		value := req.Header.Get(header)
		secrets = append(secrets, value[strings.LastIndex(value, " ")+1:])
	}
	properties, _ := c.effective()
	for name, value := range properties {
		if IsSecret(name) {
			secrets = append(secrets, value, c.properties[name])
		}
	}
	_, clientSecret := splitCredential(c.properties["credential"])
	for _, secret := range append(secrets, clientSecret, url.QueryEscape(clientSecret)) {
		if len(secret) >= minSecretBytes {
			text = strings.ReplaceAll(text, secret, "[hidden]")
		}
	}
	if len(text) > maxQuotedBytes {
		text = strings.ToValidUTF8(text[:maxQuotedBytes], "") + "..."
	}
	return text
}
