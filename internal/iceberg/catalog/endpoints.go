package catalog

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"ottla.dev/ottla/internal/iceberg"
)

type route struct {
	pattern  string
	endpoint endpoint
}

// routes returns the endpoints that the catalog advertises, in the words of the specification.
func routes() []route {
	const (
		namespaces = "/v1/{prefix}/namespaces"
		namespace  = namespaces + "/{namespace}"
		table      = namespace + "/tables/{table}"
	)
	return []route{
		{"GET " + namespaces, listNamespaces},
		{"POST " + namespaces, withBody(createNamespace)},
		{"GET " + namespace, loadNamespace},
		{"HEAD " + namespace, namespaceExists},
		{"DELETE " + namespace, dropNamespace},
		{"POST " + namespace + "/properties", withBody(updateNamespace)},
		{"GET " + namespace + "/tables", listTables},
		{"POST " + namespace + "/tables", withBody(createTable)},
		{"POST " + namespace + "/register", withBody(registerTable)},
		{"GET " + table, loadTable},
		{"HEAD " + table, tableExists},
		{"POST " + table, withBody(commitTable)},
		{"DELETE " + table, dropTable},
		{"POST /v1/{prefix}/tables/rename", renameTable},
		{"POST /v1/{prefix}/transactions/commit", commitTransaction},
	}
}

// unsupportedRoutes are for clients that do not read the list of endpoints.
func unsupportedRoutes() []route {
	const (
		namespace = "/v1/namespaces/{namespace}"
		table     = namespace + "/tables/{table}"
	)
	without := func(feature string) endpoint {
		return func(request) (any, error) {
			return nil, fail(errUnsupported, "Ottla's Iceberg catalog does not support %s", feature)
		}
	}
	const keys = "credential vending and remote signing; give the client its own keys for the warehouse"
	return []route{
		{"POST " + table + "/metrics", tableExists}, // a report is accepted and discarded
		// Engines look for a view before they create a table, and list views along with tables.
		{"GET " + namespace + "/views", listViews},
		{"GET " + namespace + "/views/{view}", loadView},
		{namespace + "/views", without("views")},
		{namespace + "/views/", without("views")},
		{namespace + "/register-view", without("views")},
		{"/v1/views/", without("views")},
		{namespace + "/functions", without("functions")},
		{namespace + "/functions/", without("functions")},
		{table + "/plan", without("scan planning")},
		{table + "/plan/", without("scan planning")},
		{table + "/tasks", without("scan planning")},
		{table + "/credentials", without(keys)},
		{table + "/sign", without(keys)},
		{table + "/unregister", without("unregister; drop the table without purging it")},
		{"/", noEndpoint},
	}
}

func noEndpoint(r request) (any, error) {
	return nil, fail(errNoEndpoint, "Ottla's Iceberg catalog has no endpoint %s %.200q; its URI has no path or prefix",
		r.Method, r.URL.Path)
}

func listViews(r request) (any, error) {
	_, err := r.session.loadNamespace(r.namespace())
	return members{"identifiers": []any{}}, err
}

func loadView(request) (any, error) {
	return nil, fail(errNoSuchView, "View does not exist: Ottla's Iceberg catalog does not support views")
}

// A namespaceBody is a namespace in requests and responses.
type namespaceBody struct {
	Namespace  []string          `json:"namespace"`
	Properties map[string]string `json:"properties"`
}

// parent returns the namespace to list, or nil. Some clients escape it twice.
func (r request) parent() []string {
	text := r.URL.Query().Get("parent")
	if text == "" {
		return nil
	}
	parent := strings.Split(text, separator)
	if _, err := r.session.loadNamespace(parent); err == nil {
		return parent
	}
	if unescaped, err := url.PathUnescape(text); err == nil {
		return strings.Split(unescaped, separator)
	}
	return parent
}

func listNamespaces(r request) (any, error) {
	paths, err := r.session.listNamespaces(r.parent())
	if err != nil {
		return nil, err
	}
	paths, next, err := r.page(paths)
	namespaces := [][]string{}
	for _, path := range paths {
		namespaces = append(namespaces, strings.Split(path, separator))
	}
	return members{"namespaces": namespaces, "next-page-token": next}, err
}

func createNamespace(r request, body namespaceBody) (any, error) {
	if body.Properties == nil {
		body.Properties = map[string]string{}
	}
	return body, r.session.createNamespace(r.Context(), r.by, body.Namespace, namespaceEntry{body.Properties})
}

func loadNamespace(r request) (any, error) {
	entry, err := r.session.loadNamespace(r.namespace())
	return namespaceBody{Namespace: r.namespace(), Properties: entry.Properties}, err
}

func namespaceExists(r request) (any, error) {
	_, err := r.session.loadNamespace(r.namespace())
	return nil, err
}

func dropNamespace(r request) (any, error) {
	return nil, r.session.dropNamespace(r.Context(), r.by, r.namespace())
}

func updateNamespace(r request, changes propertyChanges) (any, error) {
	return r.session.updateNamespace(r.Context(), r.by, r.namespace(), changes)
}

func listTables(r request) (any, error) {
	paths, err := r.session.listTables(r.Context(), r.by, r.namespace())
	if err != nil {
		return nil, err
	}
	paths, next, err := r.page(paths)
	identifiers := []iceberg.Identifier{}
	for _, path := range paths {
		identifiers = append(identifiers, identifierOf(path))
	}
	return members{"identifiers": identifiers, "next-page-token": next}, err
}

// A tableBody is a table in responses.
type tableBody struct {
	MetadataLocation string            `json:"metadata-location,omitempty"` // a staged table has none
	Metadata         *iceberg.Metadata `json:"metadata"`
	Config           map[string]string `json:"config"`
}

// tableResponse leaves the config empty, because it would override the client's own way to the warehouse.
func (r request) tableResponse(table *iceberg.Table, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	if table.MetadataLocation != "" {
		tag := fmt.Sprintf(`"%x"`, sha256.Sum256([]byte(table.MetadataLocation)))
		r.response.Set("ETag", tag)
		if r.Method == http.MethodGet && r.Header.Get("If-None-Match") == tag {
			return notModified{}, nil
		}
	}
	return tableBody{
		MetadataLocation: table.MetadataLocation,
		Metadata:         table.Metadata,
		Config:           map[string]string{},
	}, nil
}

func createTable(r request, body iceberg.CreateRequest) (any, error) {
	return r.tableResponse(r.session.createTable(r.Context(), r.by, r.namespace(), body))
}

func registerTable(r request, body registration) (any, error) {
	return r.tableResponse(r.session.registerTable(r.Context(), r.by, r.namespace(), body))
}

// loadTable always returns all snapshots, which include those that ?snapshots=refs requests.
func loadTable(r request) (any, error) {
	return r.tableResponse(r.session.loadTable(r.Context(), r.by, r.table()))
}

func tableExists(r request) (any, error) {
	_, err := r.session.findTable(r.Context(), r.by, r.table())
	return nil, err
}

func commitTable(r request, body iceberg.CommitRequest) (any, error) {
	body.Identifier = new(r.table())
	tables, err := r.session.commit(r.Context(), r.by, []iceberg.CommitRequest{body})
	if err != nil {
		return nil, err
	}
	return r.tableResponse(tables[0], nil)
}

func commitTransaction(r request) (any, error) {
	var body struct {
		Changes []iceberg.CommitRequest `json:"table-changes"`
	}
	if err := r.decode(&body); err != nil {
		return nil, err
	}
	_, err := r.session.commit(r.Context(), r.by, body.Changes)
	return nil, err
}

func dropTable(r request) (any, error) {
	return nil, r.session.dropTable(r.Context(), r.by, r.table(), isPurge(r.Request))
}

func renameTable(r request) (any, error) {
	var body struct{ Source, Destination iceberg.Identifier }
	if err := r.decode(&body); err != nil {
		return nil, err
	}
	return nil, r.session.renameTable(r.Context(), r.by, body.Source, body.Destination)
}
