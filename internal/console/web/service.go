package web

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/lookup"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/httptransport"
)

const maxServiceBytes = 64 << 20

// Service is the REST interface of a Connect worker or a schema registry.
type Service struct {
	URL       string            // without a trailing slash
	Transport http.RoundTripper // nil for one that keeps no connections
	Login     *url.Userinfo     // sent if the console has no Login; otherwise the user's password is
}

// REST sends requests to a Service for a user. If users log in, it first checks the permission that
// the service's own listener would require. It stays valid after the request that returned it.
type REST struct {
	name    string
	service *Service
	need    func(*http.Request) httpauth.Permission
	request *Request
}

// Connect returns the client of the Connect worker, or nil if the console has none.
func (r *Request) Connect() *REST {
	return r.rest("Connect", r.server.cfg.Connect, httpauth.ConnectPermission)
}

// Registry returns the client of the schema registry, or nil if the console has none.
func (r *Request) Registry() *REST {
	return r.rest("the schema registry", r.server.cfg.Registry, httpauth.RegistryPermission)
}

func (r *Request) rest(name string, s *Service, need func(*http.Request) httpauth.Permission) *REST {
	if s == nil {
		return nil
	}
	return &REST{name, s, need, r}
}

// Do sends a request with a JSON body, unless that is nil, and decodes the response into result,
// unless that is nil. Numbers in an interface value are json.Number. A status other than 2xx is a
// *StatusError, as is a call on a nil REST.
func (c *REST) Do(ctx context.Context, method, path string, body, result any) error {
	if c == nil {
		return Errorf(http.StatusNotFound, "this console has no address for the service; see docs/users/console.md")
	}
	var sent []byte
	if body != nil {
		var err error
		if sent, err = json.Marshal(body); err != nil {
			return err
		}
	}
	if user := c.request.User; user != "" { // for a service in the same process, which gets no password
		ctx = httpauth.WithActor(ctx, httpauth.Actor{
			Principal: model.Principal{Type: model.UserPrincipal, Name: user},
			Address:   clientAddress(c.request.http),
		})
	}
	req, err := http.NewRequestWithContext(ctx, method, c.service.URL+path, bytes.NewReader(sent))
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "application/json")
	req.Header.Set("Content-Type", "application/json")
	if err := c.authorize(req, path); err != nil {
		return err
	}

	transport := c.service.Transport
	if transport == nil {
		transport = httptransport.New(httptransport.Options{Proxy: httptransport.Direct})
	}

	// Unlike an http.Client, a transport follows no redirect, so the password goes only to this URL.
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return Errorf(http.StatusServiceUnavailable, "cannot reach %s: %w", c.name, err)
	}
	defer resp.Body.Close()

	decoder := json.NewDecoder(io.LimitReader(resp.Body, maxServiceBytes))
	decoder.UseNumber()
	if resp.StatusCode/100 != 2 {
		var e struct{ Message string }
		if decoder.Decode(&e) != nil || e.Message == "" {
			e.Message = fmt.Sprintf("%s responded with HTTP %d", c.name, resp.StatusCode)
		}

		// The status becomes that of the console's page, where a 401 or a redirect would mean something
		// else.
		if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode < http.StatusBadRequest {
			resp.StatusCode = http.StatusForbidden
		}
		return Errorf(resp.StatusCode, "%s", e.Message)
	}
	if result != nil && resp.StatusCode != http.StatusNoContent {
		if err := decoder.Decode(result); err != nil {
			return fmt.Errorf("invalid response from %s: %w", c.name, err)
		}
	}
	return nil
}

// authorize checks the user's permission with the brokers, and adds the credentials. The console
// must check it, because the service may not: a worker in the same process is called without its
// listener.
func (c *REST) authorize(req *http.Request, path string) error {
	login := c.service.Login
	if c.request.server.cfg.Login != nil {
		relative, err := url.ParseRequestURI(path)
		if err != nil {
			return err
		}
		need := c.need(&http.Request{Method: req.Method, URL: relative})
		if allowed, err := httpauth.Allowed(req.Context(), c.request.Kafka, need); err != nil {
			return err
		} else if !allowed {
			return Errorf(http.StatusForbidden, "User %s is not authorized: the request requires %s",
				c.request.User, need)
		}
		login = c.request.session.password
	}
	if login != nil {
		password, _ := login.Password()
		req.SetBasicAuth(login.Username(), password)
	}
	return nil
}

// Schemas returns a reader of the registry's schemas, to decode and encode records.
func (c *REST) Schemas() lookup.Registry {
	return func(ctx context.Context, path string, into any) error {
		err := c.Do(ctx, http.MethodGet, path, nil, into)
		if response, ok := errors.AsType[*StatusError](err); err == nil || ok && lookup.Rejected(response.Status) {
			return err
		}
		return decode.Unavailable(err)
	}
}
