package azure

import (
	"context"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"time"

	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/objstore/httpstore"
)

// apiVersion is recent enough that listings mark directories, and encode the names that XML cannot hold.
const apiVersion = "2021-12-02"

// A request is one operation of the Blob API.
type request struct {
	method string
	key    string // empty for the container
	query  url.Values
	header http.Header
	body   *io.SectionReader // optional
}

// send makes one attempt. The caller closes the body of the response, whose status is a success.
func (c *container) send(ctx context.Context, r request) (*http.Response, error) {
	if c.accessErr != nil {
		return nil, objstore.Permanent(c.accessErr)
	}
	target := c.endpoint.String() + "/" + c.cfg.Container
	if r.key != "" {
		target += "/" + escapeKey(r.key)
	}
	req, err := http.NewRequestWithContext(ctx, r.method, target, nil)
	if err != nil {
		return nil, objstore.Permanent(err)
	}
	req.URL.RawQuery = encodeQuery(r.query)
	maps.Copy(req.Header, r.header)
	req.Header.Set("X-Ms-Version", apiVersion)
	req.Header.Set("X-Ms-Date", time.Now().UTC().Format(http.TimeFormat))
	if r.body != nil && r.body.Size() > 0 { // package http would send an empty body in chunks, which Azure rejects
		req.ContentLength = r.body.Size()
		req.Body = io.NopCloser(fromStart(ctx, r.body))
	}
	if err := c.credential.authorize(req); err != nil {
		return nil, err
	}
	// Unlike a client, a transport follows no redirect, and does not put the URL with its SAS into errors.
	resp, err := c.transport.RoundTrip(req)
	if err != nil {
		return nil, httpstore.Explain(err)
	}
	objstore.Progress(ctx)
	if resp.StatusCode >= http.StatusMultipleChoices {
		defer resp.Body.Close()
		return nil, objstore.Throttled(c.explain(req, readRefusal(req, resp)), resp.StatusCode, resp.Header)
	}
	return resp, nil
}

// do is send for a response without content.
func (c *container) do(ctx context.Context, r request) error {
	resp, err := c.send(ctx, r)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// doWithRetries is do under the store's policy.
func (c *container) doWithRetries(ctx context.Context, r request) error {
	return c.cfg.Policy.Do(ctx, func(ctx context.Context) error {
		objstore.Progress(ctx) // notifies the enclosing call that this request is still at work
		return c.do(ctx, r)
	})
}

// fromStart returns a reader with its own position, because an abandoned attempt may still be reading data.
func fromStart(ctx context.Context, data *io.SectionReader) io.Reader {
	return httpstore.Body(ctx, io.NewSectionReader(data, 0, data.Size()))
}

// escapeKey escapes every reserved character except the slash.
func escapeKey(key string) string {
	return strings.ReplaceAll(strings.ReplaceAll(url.QueryEscape(key), "+", "%20"), "%2F", "/")
}

func encodeQuery(query url.Values) string { return strings.ReplaceAll(query.Encode(), "+", "%20") }
