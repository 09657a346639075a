package awskeys

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"

	"ottla.dev/ottla/internal/sys/httptransport"
)

// defaultSessionName stays the same, because it is part of the principal, and Amazon MSK rejects a connection that
// authenticates again as another one.
const defaultSessionName = "ottla"

// withSessionName returns a client that sets RoleSessionName in the forms that have one. For a web identity, minio-go
// sends the current time, and has no option for it.
func withSessionName(client *http.Client, name string) *http.Client {
	return httptransport.NewClient(sessionNamer{next: client, name: name}, 0, httptransport.NoRedirects)
}

type sessionNamer struct {
	next *http.Client
	name string
}

// RoundTrip implements http.RoundTripper.
func (s sessionNamer) RoundTrip(req *http.Request) (*http.Response, error) {
	const key = "RoleSessionName"
	defer req.Body.Close()
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}
	form, err := url.ParseQuery(string(body))
	if err != nil {
		return nil, err
	}
	if form.Has(key) {
		form.Set(key, s.name)
	}
	changed := strings.NewReader(form.Encode())
	named, err := http.NewRequestWithContext(req.Context(), req.Method, req.URL.String(), changed)
	if err != nil {
		return nil, err
	}
	named.Header = req.Header
	resp, err := s.next.Do(named)
	if failure, ok := errors.AsType[*url.Error](err); ok {
		return nil, failure.Err // the outer client adds the URL again
	}
	return resp, err
}
