package gcs

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/objstore/httpstore"
)

const (
	apiPath  = "/storage/v1"
	jsonType = "application/json; charset=UTF-8"
	// maxJSONBytes is enough for a page of the longest names, also from an emulator that sends all fields.
	maxJSONBytes = 32 << 20
)

// A request is one call of the JSON API.
type request struct {
	method string
	target string // the escaped path and query
	header http.Header
	body   io.Reader
	length int64 // of body
}

func (b *bucket) objectsPath() string { return apiPath + "/b/" + b.name + "/o" }

// objectPath escapes every reserved character of key. url.PathEscape would leave characters such as + and &.
func (b *bucket) objectPath(key string) string {
	return b.objectsPath() + "/" + strings.ReplaceAll(url.QueryEscape(key), "+", "%20")
}

// target adds the parameters of every request to query, and appends it to path.
func (b *bucket) target(path string, query url.Values) string {
	query.Set("prettyPrint", "false")
	if b.userProject != "" {
		query.Set("userProject", b.userProject)
	}
	return path + "?" + query.Encode()
}

// send makes one attempt at a request. The caller must close the body of the response.
func (b *bucket) send(ctx context.Context, r request) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, r.method, b.endpoint+r.target, r.body)
	if err != nil {
		return nil, objstore.Permanent(httpstore.Explain(err))
	}
	req.ContentLength = r.length
	maps.Copy(req.Header, r.header)
	req.Header.Set("User-Agent", "ottla")
	token := ""
	if b.tokens != nil {
		token, err = b.tokens.Get(ctx)
		if err != nil {
			return nil, err
		}
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := b.client.Do(req)
	if err != nil {
		return nil, httpstore.Explain(err)
	}
	wantsNextChunk := r.method == http.MethodPut && resp.StatusCode == statusResumeIncomplete
	if resp.StatusCode < http.StatusMultipleChoices || wantsNextChunk {
		return resp, nil
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusUnauthorized && b.tokens != nil {
		b.tokens.Reject(token)
	}
	rejection, err := readError(resp)
	if err != nil {
		return nil, err
	}
	return nil, objstore.Throttled(b.explain(rejection), resp.StatusCode, resp.Header)
}

// call is send for a request whose response is JSON. If result is nil, call discards the response.
func (b *bucket) call(ctx context.Context, r request, result any) error {
	resp, err := b.send(ctx, r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return decode(ctx, resp.Body, result)
}

func decode(ctx context.Context, body io.Reader, result any) error {
	text, err := io.ReadAll(httpstore.Body(ctx, io.LimitReader(body, maxJSONBytes)))
	if err != nil || result == nil {
		return err
	}
	if err := json.Unmarshal(text, result); err != nil {
		return unexpected(err.Error())
	}
	return nil
}

// unexpected returns the error for a response that the JSON API does not send.
func unexpected(detail string) error {
	return objstore.Permanent(fmt.Errorf("unexpected response: %s; %s", detail, checkEndpoint))
}

// retry is objstore.Retry for one of the requests of a Put or a Delete.
func retry[T any](ctx context.Context, policy objstore.Policy, attempt func(context.Context) (T, error)) (T, error) {
	return objstore.Retry(ctx, policy, func(ctx context.Context) (T, error) {
		objstore.Progress(ctx) // keeps the enclosing call from timing out
		return attempt(ctx)
	})
}
