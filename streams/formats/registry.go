package formats

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema"
	"ottla.dev/ottla/internal/data/schema/lookup"
	"ottla.dev/ottla/internal/sys/httptransport"
)

const requestTimeout = 30 * time.Second

// Registry is a schema registry. It caches schemas, and is safe for concurrent use.
type Registry struct {
	client  restclient.Registry
	source  lookup.Registry
	codecs  decode.Registry
	schemas func(decode.Lookup) (*schema.Registered, error)
}

// NewRegistry returns the registry at a URL, which may contain a user and a password. It connects when a record needs
// a schema. The client may be nil.
func NewRegistry(url string, client *http.Client) *Registry {
	if client == nil {
		client = httptransport.NewClient(httptransport.OfProgram(), requestTimeout, httptransport.AllRedirects)
	}
	call := newCall(url, client)
	source := lookup.Registry(func(ctx context.Context, path string, into any) error {
		err := call.Get(ctx, path, into)
		if err != nil && !lookup.Rejected(restclient.Status(err)) {
			return decode.Unavailable(err)
		}
		return err
	})
	return &Registry{
		client:  restclient.Registry{Call: call},
		source:  source,
		codecs:  source.Codecs(context.Background()),
		schemas: source.Schemas(context.Background()),
	}
}

func newCall(address string, client *http.Client) restclient.Call {
	u, err := url.Parse(strings.TrimSuffix(address, "/"))
	if err != nil {
		return func(context.Context, string, string, any, any) (http.Header, error) {
			return nil, errors.New("invalid URL of the schema registry") // the cause would show the password
		}
	}
	endpoint := restclient.Endpoint{Login: u.User, Transport: viaClient{client}}
	u.User = nil
	endpoint.URL = u.String()
	return func(ctx context.Context, method, path string, body, result any) (http.Header, error) {
		header, err := endpoint.Call(ctx, method, path, body, result)
		if e, responded := errors.AsType[*restclient.Error](err); responded && e.Message == "" && e.Malformed == nil {
			err = e.Reword(fmt.Sprint("the schema registry responded with HTTP ", e.Status))
		} else if responded {
			err = fmt.Errorf("the schema registry responded with HTTP %d: %w", e.Status, err)
		} else if err != nil {
			err = fmt.Errorf("cannot reach the schema registry: %w", err)
		}
		return header, err
	}
}

// viaClient sends requests through the program's client, so that its timeout and its policy for redirects apply.
type viaClient struct{ client *http.Client }

func (v viaClient) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := v.client.Do(request)
	if e, ok := errors.AsType[*url.Error](err); ok {
		return nil, e.Err // the caller adds the method and the URL again
	}
	return response, err
}
