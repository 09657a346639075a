package schemaconvert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/sr"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/keystore"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/sys/httptransport"
)

// A registryHost is a worker, which can reach the registry of its node as the connector's principal.
type registryHost interface {
	RegistryTransport(network http.RoundTripper) http.RoundTripper
}

func newClient(env connect.Env) (*sr.Client, error) {
	c := env.Config
	keys, err := openTLS(env)
	if err != nil {
		return nil, fmt.Errorf("schema.registry.ssl.*: %w", err)
	}
	transport := httptransport.New(httptransport.Options{
		Proxy: httptransport.Direct, TLS: keys, IdleTimeout: 10 * time.Second,
	})
	var route http.RoundTripper = transport
	hasCertificate := len(c.WithPrefix("schema.registry.ssl.keystore.")) > 0
	if host, ok := env.Host.(registryHost); ok && !hasCertificate {
		route = host.RegistryTransport(transport)
	}
	timeout := c.Millis("http.read.timeout.ms")
	client := httptransport.NewClient(limitedTransport{route}, timeout, httptransport.AllRedirects)
	opts := []sr.ClientOpt{sr.UserAgent("ottla"), sr.HTTPClient(client)}
	var urls []string
	for _, text := range c.List("schema.registry.url") {
		u, err := url.Parse(text)
		if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
			return nil, errors.New(
				"invalid schema.registry.url: each URL must have the form http://host:port or https://host:port")
		}
		if password, ok := u.User.Password(); ok && c.String("basic.auth.credentials.source") == "URL" {
			opts = append(opts, sr.BasicAuth(u.User.Username(), password))
		}
		u.User = nil // errors contain the URL
		urls = append(urls, strings.TrimSuffix(u.String(), "/"))
	}
	if c.String("basic.auth.credentials.source") == "USER_INFO" {
		user, password, ok := strings.Cut(c.String("basic.auth.user.info"), ":")
		if !ok {
			return nil, errors.New("invalid basic.auth.user.info: it must have the form user:password")
		}
		opts = append(opts, sr.BasicAuth(user, password))
	}
	if token := c.String("bearer.auth.token"); token != "" {
		opts = append(opts, sr.BearerToken(token))
	}
	return sr.NewClient(append(opts, sr.URLs(urls...))...)
}

// A tlsHost is a worker. It may also read its own truststore, which a plugin may not open.
type tlsHost interface {
	TLSStore(ssl map[string]string) (*keystore.Store, error)
}

// openTLS returns nil if the config has no ssl.* property.
func openTLS(env connect.Env) (httptransport.TLS, error) {
	ssl := map[string]string{}
	for name, value := range env.Config.WithPrefix("schema.registry.ssl.") {
		ssl["ssl."+name] = value
	}
	if len(ssl) == 0 {
		return nil, nil
	}
	if host, ok := env.Host.(tlsHost); ok {
		return host.TLSStore(ssl)
	}
	return keystore.OpenClient(env, "schema.registry.", nil)
}

// limitedTransport bounds the size of a response.
type limitedTransport struct{ http.RoundTripper }

func (t limitedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.RoundTripper.RoundTrip(req)
	if err == nil {
		resp.Body = http.MaxBytesReader(nil, resp.Body, format.MaxTotalBytes)
	}
	return resp, err
}

// registryError marks every failure as retriable, except the registry's verdict on a schema.
func registryError(action string, err error) error {
	var e *sr.ResponseError
	if !errors.As(err, &e) {
		return connect.Retriable{Err: fmt.Errorf("schema registry: %s: %w", action, err)}
	}
	err = fmt.Errorf("schema registry: %s: HTTP %d, error code %d: %.1000s",
		action, e.StatusCode, e.ErrorCode, e.Error())
	switch {
	case e.StatusCode == http.StatusConflict:
		return fmt.Errorf("%w; if the topic's consumers can read the new schema, set the subject's compatibility "+
			"level to NONE until it is registered", err)
	case e.ErrorCode/100 == http.StatusNotFound, e.StatusCode == http.StatusUnprocessableEntity:
		return err
	}
	return connect.Retriable{Err: err}
}

func isRetriable(err error) bool { return errors.As(err, new(connect.Retriable)) }

// schemaAt returns the schema with an ID or GUID, and the subject that the registry has found it under. Each
// context has its own IDs and references, and the subject, which may be empty, selects the context.
func (c *converter) schemaAt(ctx context.Context, path, subject string) (found sr.SubjectSchema, err error) {
	err = c.client.Do(sr.WithParams(ctx, sr.Subject(subject)), http.MethodGet, path, nil, &found)
	found.Subject = cmp.Or(found.Subject, subject) // older registries do not return it
	return found, err
}

func idPath(id int) string { return fmt.Sprint("/schemas/ids/", id) }

func references(s sr.Schema) (refs []format.Reference) {
	for _, r := range s.References {
		refs = append(refs, format.Reference{Name: r.Name, Subject: r.Subject, Version: r.Version})
	}
	return refs
}

// parse fetches the references of a schema and parses it. It also returns the size of the texts.
func (c *converter) parse(ctx context.Context, s sr.SubjectSchema) (_ format.Schema, size int, _ error) {
	if s.Type.String() != c.schemaType {
		return nil, 0, fmt.Errorf("the schema has the type %s, and this converter is for %s", s.Type, c.schemaType)
	}
	if s.SchemaRuleSet != nil {
		return nil, 0, errors.New("the schema has a rule set, which is not supported")
	}
	size = len(s.Schema.Schema)
	resolver := format.Resolver{Get: func(r format.Reference) (string, []format.Reference, error) {
		dep, err := c.client.SchemaByVersion(sr.WithParams(ctx, sr.ShowDeleted), r.Subject, r.Version)
		if err != nil {
			return "", nil, registryError(fmt.Sprintf("reading version %d of subject %s", r.Version, r.Subject), err)
		}
		size += len(dep.Schema.Schema)
		return dep.Schema.Schema, references(dep.Schema), nil
	}}
	deps, err := resolver.Resolve(s.Subject, references(s.Schema))
	if err != nil {
		return nil, 0, err
	}
	parsed, err := format.Parse(c.schemaType, s.Schema.Schema, deps)
	return parsed, size, err
}
