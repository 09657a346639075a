// Package httpclient is the HTTP client of the connectors that write to HTTP services.
//
// A Client sends one request and reads a bounded response. It uses a proxy only if the connector's
// config names one, and never follows a redirect, so credentials and records reach only the
// configured server. Its errors name that server but not the path or query, which are secret in
// many webhook URLs. A Backoff spaces the caller's retries. All types are safe for concurrent use.
package httpclient

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect/internal/keystore"
	"ottla.dev/ottla/internal/sys/httptransport"
)

// Options configures a Client.
type Options struct {
	TLS   *keystore.Client // nil for Go's defaults
	Proxy *url.URL         // nil for direct connections
	// ConnectTimeout limits the TCP connection. A TLS handshake may take the longer of the two timeouts.
	ConnectTimeout time.Duration
	// Timeout limits each pause while the request is sent, and then the time until the response is complete.
	Timeout time.Duration
}

// Client sends requests over persistent connections.
type Client struct {
	options   Options
	transport *http.Transport
}

// New returns a client. It does not connect.
func New(o Options) *Client {
	options := httptransport.Options{
		Proxy:            httptransport.Through(o.Proxy),
		DialTimeout:      o.ConnectTimeout,
		HandshakeTimeout: max(o.ConnectTimeout, o.Timeout),
		IdleTimeout:      30 * time.Second,
		IdlePerHost:      16,
		MaxHeaderBytes:   256 << 10,
	}
	if o.TLS != nil {
		options.TLS = o.TLS
	}
	return &Client{o, httptransport.New(options)}
}

// Close closes the idle connections.
func (c *Client) Close() { c.transport.CloseIdleConnections() }

// Reach opens and closes a TCP connection to the server of an origin, or to the proxy. It sends no request, which an
// unknown API might act on.
func (c *Client) Reach(ctx context.Context, origin string) error {
	server, err := url.Parse(origin)
	if err != nil {
		return err
	}
	server = cmp.Or(c.options.Proxy, server)
	address := net.JoinHostPort(server.Hostname(), cmp.Or(server.Port(), server.Scheme))
	conn, err := c.transport.DialContext(ctx, "tcp", address)
	if err != nil {
		return fmt.Errorf("cannot connect to %s: %w", Origin(server), err)
	}
	return conn.Close()
}

// Request is an HTTP request. Body must not change afterwards, even once Do has returned.
type Request struct {
	Method, URL string
	Header      http.Header
	Body        []byte
	// MaxResponse is how many bytes of the response body are read, after decompression.
	MaxResponse int
	// Secrets are removed from Response.Redact, in addition to the Authorization header.
	Secrets []string
	// SecretURL makes the path and query secrets too, if the status is not 2xx.
	SecretURL bool
}

// Response is an HTTP response of any status.
type Response struct {
	Status    int
	Header    http.Header
	Body      []byte
	Truncated bool   // the body is longer than Request.MaxResponse
	Origin    string // the server's scheme, host and port
	secrets   []string
}

// Do sends a request once. It returns an error only if there is no complete response.
func (c *Client) Do(parent context.Context, r Request) (*Response, error) {
	ctx, cancel := context.WithCancelCause(parent)
	defer cancel(nil)
	// The first period covers the connection, the proxy's tunnel and the handshake.
	watchdog := time.AfterFunc(2*(c.options.ConnectTimeout+c.options.Timeout), func() {
		cancel(errTimeout{c.options.Timeout})
	})
	defer watchdog.Stop()
	progress := func() { watchdog.Reset(c.options.Timeout) }
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { progress() },
	})
	req, err := http.NewRequestWithContext(traced, r.Method, r.URL, nil)
	if err != nil {
		return nil, errors.New("invalid request URL") // err contains it
	}
	req.Header.Set("User-Agent", "ottla")
	maps.Copy(req.Header, r.Header)
	req.Host = cmp.Or(r.Header.Get("Host"), req.Host)
	if len(r.Body) > 0 {
		req.GetBody = func() (io.ReadCloser, error) {
			return io.NopCloser(watchedReader{bytes.NewReader(r.Body), progress}), nil
		}
		req.Body, _ = req.GetBody()
		req.ContentLength = int64(len(r.Body))
	}
	out := &Response{
		Origin:  Origin(req.URL),
		secrets: slices.Concat(r.Secrets, credentials(r.Header.Get("Authorization"))),
	}
	resp, err := c.transport.RoundTrip(req)
	if err == nil {
		defer resp.Body.Close()
		out.Status = resp.StatusCode
		out.Header = resp.Header
		out.Body, err = io.ReadAll(io.LimitReader(resp.Body, int64(r.MaxResponse)+1))
	}
	u := req.URL
	if r.SecretURL && !out.OK() {
		out.secrets = append([]string{u.RequestURI(), u.EscapedPath(), u.Path, u.RawQuery}, out.secrets...)
	}
	switch {
	case err != nil && parent.Err() != nil:
		return nil, parent.Err()
	case err != nil:
		return nil, fmt.Errorf("request to %s failed: %s",
			out.Origin, out.Redact(cmp.Or(context.Cause(ctx), err).Error()))
	case len(out.Body) > r.MaxResponse:
		out.Body = out.Body[:r.MaxResponse]
		out.Truncated = true
	}
	return out, nil
}

type errTimeout struct{ after time.Duration }

func (e errTimeout) Error() string {
	return fmt.Sprintf(
		"timeout: no complete response within %v; raise the connector's timeout if the server needs longer", e.after)
}

type watchedReader struct {
	reader   io.Reader
	progress func()
}

func (w watchedReader) Read(p []byte) (int, error) {
	w.progress()
	return w.reader.Read(p)
}

// credentials returns the secret parts of an Authorization header.
func credentials(header string) []string {
	_, token, _ := strings.Cut(header, " ")
	pair, _ := base64.StdEncoding.DecodeString(token)
	_, password, _ := strings.Cut(string(pair), ":")
	return []string{header, token, password}
}

// OK reports whether the status is 2xx.
func (r *Response) OK() bool { return r.Status/100 == 2 }

// Redact removes the request's secrets from text, because servers often echo what they reject.
func (r *Response) Redact(text string) string {
	for _, secret := range r.secrets {
		if len(secret) >= 4 { // a shorter one matches ordinary text
			text = strings.ReplaceAll(text, secret, "[hidden]")
		}
	}
	return text
}

// Err describes the response as a failure, with the start of its body.
func (r *Response) Err() error {
	text := strings.TrimSpace(fmt.Sprintf("HTTP %d %s", r.Status, http.StatusText(r.Status))) + " from " + r.Origin
	if r.Status/100 == 3 {
		return errors.New(text + ": redirects are not followed; configure the final URL")
	}
	if body := strings.Join(strings.Fields(r.Redact(string(r.Body))), " "); body != "" {
		text += fmt.Sprintf(": %.500s", strings.ToValidUTF8(body, "?"))
	}
	return errors.New(text)
}

// Origin returns the part of a URL that is not secret.
func Origin(u *url.URL) string { return u.Scheme + "://" + u.Host }

// ParseURL parses an absolute HTTP or HTTPS URL. Its error does not contain the text.
func ParseURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https" ||
		strings.ContainsAny(text, " #") {
		return nil, errors.New(
			"invalid URL: it must have the form http://host:port/path or https://host:port/path, with special characters percent-encoded")
	}
	return u, nil
}

// BasicAuth returns the value of an Authorization header.
func BasicAuth(user, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
}

// TakeUser removes the user and password from a URL, and returns them as the value of an
// Authorization header, or "" if there are none.
func TakeUser(u *url.URL) string {
	user := u.User
	u.User = nil
	if user == nil {
		return ""
	}
	password, _ := user.Password()
	return BasicAuth(user.Username(), password)
}

// Proxy returns the URL of a proxy, or nil if host is empty. host may start with a scheme.
func Proxy(host string, port int64, user, password string) (*url.URL, error) {
	if host == "" {
		return nil, nil
	}
	if !strings.Contains(host, "://") {
		host = "http://" + host
	}
	u, err := ParseURL(host)
	if err == nil && u.Port() == "" && port > 0 {
		u.Host = net.JoinHostPort(u.Hostname(), strconv.FormatInt(port, 10))
	}
	if err != nil || u.Port() == "" || port > 65535 {
		return nil, errors.New("invalid proxy: it needs a host name or address, and a port from 1 to 65535")
	}
	if user != "" {
		u.User = url.UserPassword(user, password)
	}
	return u, nil
}
