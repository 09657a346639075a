// Package rest is a client of the Iceberg REST catalog protocol. Its properties have the names that Iceberg's Java
// library uses: uri, warehouse, prefix, token, credential, scope, oauth2-server-uri, rest.auth.type, header.NAME
// and so on.
//
// Reads are retried. A commit is never sent twice, unless the catalog has refused its token: a second attempt would
// conflict with a first one that succeeded. No error contains a credential, even if the server repeats one.
package rest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/sys/httptransport"
)

// defaultSeparator joins the levels of a namespace in a URL.
const defaultSeparator = "%1F"

// Options is what a program provides to a Client.
type Options struct {
	Storage iceberg.Storage
	// Transport replaces the default one.
	Transport http.RoundTripper
	// AWSCredentials returns the keys for SigV4 if the properties have none. It is called for each request.
	AWSCredentials func(ctx context.Context) (id, secret, sessionToken string, err error)
	// GoogleTokens returns the source of access tokens for rest.auth.type=google. New calls it with the properties.
	GoogleTokens func(properties map[string]string) (func(context.Context) (string, error), error)
}

// A Client is an iceberg.Catalog. It is safe for concurrent use.
type Client struct {
	settings   settings
	properties map[string]string
	options    Options
	http       *http.Client
	tokens     tokenCache
	google     func(context.Context) (string, error) // nil unless the authentication type is google

	mu     sync.Mutex
	server *serverConfig           // nil until the first request
	access map[string]*tableAccess // by the path of the table
}

// A serverConfig is the result of the catalog's configuration endpoint.
type serverConfig struct {
	base       string // the URL that the paths of namespaces and tables are relative to
	separator  string
	requests   requestSettings
	properties map[string]string
}

// New returns a client. It does no I/O.
func New(properties map[string]string, o Options) (*Client, error) {
	s, err := parseSettings(properties)
	if err != nil {
		return nil, err
	}
	var google func(context.Context) (string, error)
	if s.auth == authGoogle {
		if google, err = o.GoogleTokens(properties); err != nil {
			return nil, err
		}
	}
	transport := o.Transport
	if transport == nil {
		options := httptransport.Options{Proxy: httptransport.FromEnvironment, IdleTimeout: idleTimeout}
		transport = httptransport.New(options)
	}
	// A redirect could turn a commit into a GET that seems to succeed, or take credentials to another server.
	client := httptransport.NewClient(transport, 0, httptransport.NoRedirects)
	return &Client{
		settings:   s,
		properties: maps.Clone(properties),
		options:    o,
		http:       client,
		google:     google,
		access:     map[string]*tableAccess{},
	}, nil
}

// Close closes the idle connections to the catalog.
func (c *Client) Close() error {
	c.http.CloseIdleConnections()
	return nil
}

func (c *Client) config(ctx context.Context) (*serverConfig, error) {
	c.mu.Lock()
	known := c.server
	c.mu.Unlock()
	if known != nil {
		return known, nil
	}
	address := c.settings.uri + "/v1/config"
	if warehouse := c.properties["warehouse"]; warehouse != "" {
		address += "?warehouse=" + escape(warehouse)
	}
	var response struct{ Defaults, Overrides map[string]string }
	if err := c.call(ctx, http.MethodGet, address, nil, &response); err != nil {
		if statusOf(err) == http.StatusNotFound {
			return nil, fmt.Errorf("%w; check the catalog's uri, which ends before /v1, and its warehouse", err)
		}
		return nil, err
	}
	properties := merged(response.Defaults, c.properties, response.Overrides)
	uri, err := parseURL("uri", properties["uri"])
	if err != nil {
		return nil, fmt.Errorf("the catalog has overridden its URL: %w", err)
	}
	if strings.HasPrefix(c.settings.uri, "https:") && !strings.HasPrefix(uri, "https:") {
		return nil, fmt.Errorf("the catalog has overridden its URL with %s, which would send credentials without TLS",
			uri)
	}
	requests, err := parseRequestSettings(properties)
	if err != nil {
		return nil, fmt.Errorf("the configuration that the catalog has returned is invalid: %w", err)
	}
	server := &serverConfig{
		requests:   requests,
		base:       strings.TrimRight(uri+"/v1/"+strings.Trim(properties["prefix"], "/"), "/"),
		separator:  cmp.Or(properties["namespace-separator"], defaultSeparator),
		properties: properties,
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.server = server
	return server, nil
}

// effective returns the client's properties and settings, merged with the catalog's once that has returned its own.
func (c *Client) effective() (map[string]string, requestSettings) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.server == nil {
		return c.properties, c.settings.requestSettings
	}
	return c.server.properties, c.server.requests
}

// merged returns the union of maps. Later values replace earlier ones.
func merged(layers ...map[string]string) map[string]string {
	union := map[string]string{}
	for _, layer := range layers {
		maps.Copy(union, layer)
	}
	return union
}

// escape leaves only the unreserved characters of RFC 3986, since servers disagree on the meaning of a plus sign.
func escape(text string) string {
	return strings.ReplaceAll(url.QueryEscape(text), "+", "%20")
}

func (s *serverConfig) namespace(levels []string) string {
	escaped := make([]string, len(levels))
	for i, level := range levels {
		escaped[i] = escape(level)
	}
	return strings.Join(escaped, s.separator)
}

func (s *serverConfig) namespaceURL(namespace []string) string {
	return s.base + "/namespaces/" + s.namespace(namespace)
}

func (s *serverConfig) tableURL(id iceberg.Identifier) string {
	return s.namespaceURL(id.Namespace) + "/tables/" + escape(id.Name)
}

func (c *Client) CreateNamespace(ctx context.Context, namespace []string) error {
	server, err := c.config(ctx)
	if err != nil {
		return err
	}
	// A user may be allowed to create tables in a namespace, but not to create that.
	if len(namespace) == 0 || c.call(ctx, http.MethodGet, server.namespaceURL(namespace), nil, nil) == nil {
		return nil
	}
	// Some catalogs need the parents, and others have none. So only the error of the last level counts.
	_ = c.CreateNamespace(ctx, namespace[:len(namespace)-1])
	body := map[string]any{"namespace": namespace, "properties": map[string]string{}}
	err = c.call(ctx, http.MethodPost, server.base+"/namespaces", body, nil)
	if statusOf(err) == http.StatusConflict {
		return nil
	}
	return err
}

// A loadResult is the response to loading, creating or committing to a table.
type loadResult struct {
	MetadataLocation string              `json:"metadata-location"`
	Metadata         *iceberg.Metadata   `json:"metadata"`
	Config           map[string]string   `json:"config"`
	Credentials      []storageCredential `json:"storage-credentials"`
}

func (c *Client) CreateTable(
	ctx context.Context, namespace []string, req iceberg.CreateRequest,
) (*iceberg.Table, error) {
	server, err := c.config(ctx)
	if err != nil {
		return nil, err
	}
	id := iceberg.Identifier{Namespace: namespace, Name: req.Name}
	var result loadResult
	address := server.namespaceURL(namespace) + "/tables"
	err = c.call(ctx, http.MethodPost, address, req, &result)
	if req.Location == "" && demandsLocation(err) {
		if req.Location, err = c.locationInNamespace(ctx, server, id); err == nil {
			err = c.call(ctx, http.MethodPost, address, req, &result)
		}
	}
	switch statusOf(err) {
	case http.StatusNotFound:
		return nil, fmt.Errorf("%w: %w", iceberg.ErrNoSuchNamespace, err)
	case http.StatusConflict:
		return nil, fmt.Errorf("table %s %w", id, iceberg.ErrAlreadyExists)
	}
	if err != nil {
		return nil, err
	}
	return c.newTable(server, id, result)
}

// demandsLocation recognizes a catalog that does not choose the locations of tables, such as AWS Glue.
func demandsLocation(err error) bool {
	failure, ok := errors.AsType[*requestError](err)
	if !ok || failure.status != http.StatusBadRequest {
		return false
	}
	_, cause, _ := strings.Cut(failure.message, "HTTP 400") // the URL before it has the namespace's name
	return strings.Contains(strings.ToLower(cause), "location")
}

// locationInNamespace returns the location that Iceberg's own client of AWS Glue gives a new table.
func (c *Client) locationInNamespace(ctx context.Context, server *serverConfig, id iceberg.Identifier) (string, error) {
	var namespace struct{ Properties map[string]string }
	if err := c.call(ctx, http.MethodGet, server.namespaceURL(id.Namespace), nil, &namespace); err != nil {
		return "", err
	}
	dir := namespace.Properties["location"]
	if dir == "" {
		return "", iceberg.ErrNoLocation
	}
	return iceberg.LocationIn(dir, id.Name), nil
}

func (c *Client) LoadTable(ctx context.Context, id iceberg.Identifier) (*iceberg.Table, error) {
	server, err := c.config(ctx)
	if err != nil {
		return nil, err
	}
	var result loadResult
	err = c.call(ctx, http.MethodGet, server.tableURL(id), nil, &result)
	if err != nil {
		return nil, classifyNotFound(id, err)
	}
	return c.newTable(server, id, result)
}

func classifyNotFound(id iceberg.Identifier, err error) error {
	if statusOf(err) == http.StatusNotFound {
		return fmt.Errorf("%w: %s", iceberg.ErrNoSuchTable, id)
	}
	return err
}

func (c *Client) newTable(server *serverConfig, id iceberg.Identifier, result loadResult) (*iceberg.Table, error) {
	if result.Metadata == nil {
		return nil, fmt.Errorf("the catalog's response for table %s has no metadata", id)
	}
	return &iceberg.Table{
		Identifier:       id,
		MetadataLocation: result.MetadataLocation,
		Metadata:         result.Metadata,
		IO:               c.updateAccess(server, id, result),
	}, nil
}

func (c *Client) CommitTable(
	ctx context.Context, base *iceberg.Table, req iceberg.CommitRequest,
) (*iceberg.Table, error) {
	server, err := c.config(ctx)
	if err != nil {
		return nil, err
	}
	req.Identifier = &base.Identifier
	var result loadResult
	token := c.tableToken(server, base.Identifier)
	err = c.callWithToken(ctx, token, http.MethodPost, server.tableURL(base.Identifier), req, &result)
	if failure, ok := errors.AsType[*requestError](err); ok && failure.mayHaveTakenEffect() {
		// The cause is not wrapped, because it is an ErrUnavailable, which promises that nothing has changed.
		return nil, fmt.Errorf("%w: %s", iceberg.ErrCommitUnknown, failure.message)
	}
	switch {
	case statusOf(err) == http.StatusConflict:
		return nil, fmt.Errorf("%w: %w", iceberg.ErrConflict, err)
	case err != nil:
		return nil, classifyNotFound(base.Identifier, err)
	case result.Metadata == nil:
		return nil, fmt.Errorf("%w: the catalog's response has no metadata", iceberg.ErrCommitUnknown)
	}
	next := *base
	next.MetadataLocation = result.MetadataLocation
	next.Metadata = result.Metadata
	return &next, nil
}

// A listPage is one page of a listing of tables or of namespaces.
type listPage struct {
	Identifiers []iceberg.Identifier `json:"identifiers"`
	Namespaces  [][]string           `json:"namespaces"`
	Next        string               `json:"next-page-token"`
}

// list returns all pages as one. address ends with ? or &.
func (c *Client) list(ctx context.Context, address string) (all listPage, _ error) {
	for token := ""; ; {
		var page listPage
		err := c.call(ctx, http.MethodGet, address+"pageToken="+escape(token), nil, &page)
		if statusOf(err) == http.StatusNotFound {
			return all, fmt.Errorf("%w: %w", iceberg.ErrNoSuchNamespace, err)
		}
		if err != nil {
			return all, err
		}
		all.Identifiers = append(all.Identifiers, page.Identifiers...)
		all.Namespaces = append(all.Namespaces, page.Namespaces...)
		if page.Next == "" || page.Next == token {
			return all, nil
		}
		token = page.Next
	}
}

// ListTables returns the tables of a namespace.
func (c *Client) ListTables(ctx context.Context, namespace []string) ([]iceberg.Identifier, error) {
	server, err := c.config(ctx)
	if err != nil {
		return nil, err
	}
	all, err := c.list(ctx, server.namespaceURL(namespace)+"/tables?")
	return all.Identifiers, err
}

// ListNamespaces returns the namespaces directly inside parent, or those of the top level if it is empty.
func (c *Client) ListNamespaces(ctx context.Context, parent []string) ([][]string, error) {
	server, err := c.config(ctx)
	if err != nil {
		return nil, err
	}
	address := server.base + "/namespaces?"
	if len(parent) > 0 {
		address += "parent=" + server.namespace(parent) + "&"
	}
	all, err := c.list(ctx, address)
	if len(parent) == 1 && statusOf(err) == http.StatusBadRequest {
		return nil, nil // AWS Glue and Amazon S3 Tables have only one level, and reject the parameter
	}
	return all.Namespaces, err
}
