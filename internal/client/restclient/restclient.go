// Package restclient is the client of the REST interfaces of Kafka Connect and of a schema registry, Ottla's or others.
//
// Connect and Registry know the paths and the JSON, and make their requests through a Call. Endpoint.Call sends them,
// and reads the errors. The commands, the console and package apply wrap it with what is theirs: a check of the address
// or of a permission, a retry, and the words for a failure.
//
// To run the main tests of this package:
//
//	go test ./internal/client/restclient ./internal/cli/rest ./internal/cli/services
package restclient

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/text/errcode"
)

const maxResponseBytes = 64 << 20

// Call sends a request with a JSON body, unless that is nil, and decodes the response into result, unless that is nil.
// Numbers in an interface value are json.Number. If the server has responded, it returns the header, and an error is
// or wraps an *Error.
type Call func(ctx context.Context, method, path string, body, result any) (http.Header, error)

// Get is for a caller that has its own paths.
func (call Call) Get(ctx context.Context, path string, result any) error {
	return call.send(ctx, http.MethodGet, path, nil, result)
}

func (call Call) send(ctx context.Context, method, path string, body, result any) error {
	_, err := call(ctx, method, path, body, result)
	return err
}

// fetch returns the zero value with an error.
func fetch[T any](ctx context.Context, call Call, method, path string, body any) (T, error) {
	var result, none T
	if err := call.send(ctx, method, path, body, &result); err != nil {
		return none, err
	}
	return result, nil
}

func get[T any](ctx context.Context, call Call, path string) (T, error) {
	return fetch[T](ctx, call, http.MethodGet, path, nil)
}

// Endpoint is a server.
type Endpoint struct {
	URL       string // without credentials or a trailing slash
	Transport http.RoundTripper
	Timeout   time.Duration // of a request; 0 for none
	Login     *url.Userinfo // may be nil
	// Token, if not nil, returns an OAuth token, which is sent instead of Login.
	Token func() (string, error)
}

// Call is a Call. It follows no redirect, so the password goes only to this URL, and a POST never turns into a GET.
func (e Endpoint) Call(ctx context.Context, method, path string, body, result any) (_ http.Header, err error) {
	var sent []byte
	if body != nil {
		if sent, err = json.Marshal(body); err != nil {
			return nil, err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, e.URL+path, bytes.NewReader(sent))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", "application/json")
	req.Header.Set("Content-Type", "application/json")
	if e.Token != nil {
		token, err := e.Token()
		if err != nil {
			return nil, err
		}
		req.Header.Set("Authorization", "Bearer "+token)
	} else if e.Login != nil {
		password, _ := e.Login.Password()
		req.SetBasicAuth(e.Login.Username(), password)
	}

	resp, err := httptransport.NewClient(e.Transport, e.Timeout, httptransport.NoRedirects).Do(req)
	if isTLSAlert(err) {
		return nil, ErrExpectsHTTPS
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return nil, err
	}
	if req.URL.Scheme == "http" && rejectsPlainHTTP(resp.StatusCode, text) {
		return nil, ErrExpectsHTTPS
	}
	return resp.Header, read(resp.StatusCode, errcode.Code(resp.Header.Get(CodeHeader)), text, result)
}

func read(status int, code errcode.Code, text []byte, result any) error {
	if status/100 != 2 {
		var failure struct{ Message string }
		_ = json.Unmarshal(text, &failure) // a proxy's page has no message
		return &Error{Status: status, Message: failure.Message, Code: code}
	}
	if result == nil {
		return nil
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(result); err != nil {
		return &Error{Status: status, Malformed: err}
	}
	if _, err := decoder.Token(); err != io.EOF {
		return &Error{Status: status, Malformed: errors.New("text follows the JSON value")}
	}
	return nil
}

// Error is a response that is no success.
type Error struct {
	Status int
	// Message is the server's explanation, if it has one. It may contain control characters.
	Message string
	// Code is "" unless the server is Ottla. Test it with errors.Is, which also knows the messages of other servers.
	Code errcode.Code
	// Malformed is set if the status is 2xx, but the body is not the expected JSON.
	Malformed error
}

func (e *Error) Error() string {
	switch {
	case e.Malformed != nil:
		return "invalid response: " + e.Malformed.Error()
	case e.Message != "":
		return e.Message
	}
	return fmt.Sprintf("HTTP %d %s", e.Status, http.StatusText(e.Status))
}

// Is reports whether target is the errcode.Code of the response.
func (e *Error) Is(target error) bool {
	return target == cmp.Or(e.Code, codeOfKafkaConnect(e.Status, e.Message))
}

// Reword returns an error that wraps e, with another text.
func (e *Error) Reword(text string) error { return reworded{e, text} }

type reworded struct {
	cause *Error
	text  string
}

func (r reworded) Error() string { return r.text }
func (r reworded) Unwrap() error { return r.cause }

// Status returns the status of the response that has caused an error. It is 0 for any other error, and for nil.
func Status(err error) int {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Status
	}
	return 0
}

// IsNotFound reports whether the server has responded that a resource, or the route, does not exist.
func IsNotFound(err error) bool { return Status(err) == http.StatusNotFound }

// segment escapes a name for a path, in which "." and ".." would otherwise name a directory.
func segment(name string) string {
	if name == "." || name == ".." {
		return strings.ReplaceAll(name, ".", "%2E")
	}
	return url.PathEscape(name)
}

// query returns the query that sets the true flags, with its question mark, or "".
func query(flags map[string]bool) string {
	values := url.Values{}
	for name, set := range flags {
		if set {
			values.Set(name, "true")
		}
	}
	if len(values) == 0 {
		return ""
	}
	return "?" + values.Encode()
}
