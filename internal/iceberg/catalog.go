package iceberg

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
)

// A Table is one version of a table. It is not modified; a commit returns the next.
type Table struct {
	Identifier       Identifier
	MetadataLocation string
	Metadata         *Metadata
	IO               *FileIO
}

// A Catalog maps the names of tables to their current metadata. It is safe for concurrent use.
type Catalog interface {
	// CreateNamespace creates a namespace and its parents, unless they exist.
	CreateNamespace(ctx context.Context, namespace []string) error
	// CreateTable fails with ErrAlreadyExists or ErrNoSuchNamespace, among other errors.
	CreateTable(ctx context.Context, namespace []string, req CreateRequest) (*Table, error)
	// LoadTable fails with ErrNoSuchTable, among other errors.
	LoadTable(ctx context.Context, id Identifier) (*Table, error)
	// CommitTable makes one attempt. Unless its error is ErrCommitUnknown, a failed commit has changed nothing.
	CommitTable(ctx context.Context, base *Table, c CommitRequest) (*Table, error)
}

// UpdateSchema makes next the current schema, unless another writer has changed the schema since base.
// The IDs of new fields must be above the table's LastColumnID.
func UpdateSchema(ctx context.Context, c Catalog, base *Table, next Schema) (*Table, error) {
	request, err := schemaRequest(base.Metadata, next)
	if err != nil {
		return nil, err
	}
	request.Requirements = append(request.Requirements, AssertUUID(base.Metadata.UUID))
	return c.CommitTable(ctx, base, request)
}

func schemaRequest(m *Metadata, next Schema) (CommitRequest, error) {
	if err := next.Validate(); err != nil {
		return CommitRequest{}, err
	}
	for _, schema := range m.Schemas {
		next.ID = max(next.ID, schema.ID+1)
	}
	request := CommitRequest{
		Requirements: []Requirement{
			{Type: RequireSchemaID, SchemaID: new(m.CurrentSchemaID)},
			{Type: RequireLastColumnID, LastColumnID: new(m.LastColumnID)},
		},
		Updates: []Update{
			{Action: ActionAddSchema, Schema: &next, LastColumnID: max(m.LastColumnID, next.HighestFieldID())},
			{Action: ActionSetCurrentSchema, SchemaID: new(LastAdded)},
		},
	}
	if mapping := m.Properties[PropertyNameMapping]; mapping != "" {
		extended, err := extendNameMapping(mapping, next, m.LastColumnID)
		if err != nil {
			return CommitRequest{}, err
		}
		request.Updates = append(request.Updates, SetProperties(map[string]string{PropertyNameMapping: extended}))
	}
	return request, nil
}

// A MemoryCatalog is a Catalog for tests. It writes real metadata files, so that other engines can read its tables.
type MemoryCatalog struct {
	// Intercept, if not nil, runs in place of each CommitTable, and calls commit to let that take effect.
	Intercept func(commit func() error) error

	warehouse string
	io        *FileIO

	mu         sync.Mutex
	namespaces map[string]bool
	tables     map[string]*Table
}

// NewMemoryCatalog returns an empty catalog that creates tables under the location warehouse.
func NewMemoryCatalog(warehouse string, io *FileIO) *MemoryCatalog {
	return &MemoryCatalog{
		warehouse:  strings.TrimRight(warehouse, "/"),
		io:         io,
		namespaces: map[string]bool{},
		tables:     map[string]*Table{},
	}
}

func (c *MemoryCatalog) CreateNamespace(_ context.Context, namespace []string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range namespace {
		c.namespaces[strings.Join(namespace[:i+1], ".")] = true
	}
	return nil
}

func (c *MemoryCatalog) CreateTable(ctx context.Context, namespace []string, req CreateRequest) (*Table, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	id := Identifier{Namespace: namespace, Name: req.Name}
	if name := strings.Join(namespace, "."); !c.namespaces[name] {
		return nil, fmt.Errorf("%w: %s", ErrNoSuchNamespace, name)
	}
	if c.tables[id.String()] != nil {
		return nil, fmt.Errorf("table %s %w", id, ErrAlreadyExists)
	}
	if req.Location == "" {
		req.Location = c.warehouse + "/" + strings.Join(namespace, "/") + "/" + req.Name
	}
	m, err := NewMetadata(req, uuid.NewString(), time.Now())
	if err != nil {
		return nil, err
	}
	return c.store(ctx, id, m, "")
}

func (c *MemoryCatalog) store(ctx context.Context, id Identifier, m *Metadata, previous string) (*Table, error) {
	data, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	table := &Table{Identifier: id, MetadataLocation: NextMetadataLocation(m, previous), Metadata: m, IO: c.io}
	if err := c.io.WriteFile(ctx, table.MetadataLocation, data); err != nil {
		return nil, err
	}
	c.tables[id.String()] = table
	return table, nil
}

func (c *MemoryCatalog) LoadTable(_ context.Context, id Identifier) (*Table, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.load(id)
}

func (c *MemoryCatalog) load(id Identifier) (*Table, error) {
	table := c.tables[id.String()]
	if table == nil {
		return nil, fmt.Errorf("%w: %s", ErrNoSuchTable, id)
	}
	return table, nil
}

// DropTable removes a table from the catalog, and leaves its files.
func (c *MemoryCatalog) DropTable(_ context.Context, id Identifier) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, err := c.load(id)
	delete(c.tables, id.String())
	return err
}

func (c *MemoryCatalog) CommitTable(ctx context.Context, base *Table, req CommitRequest) (*Table, error) {
	if c.Intercept == nil {
		return c.commit(ctx, base.Identifier, req)
	}
	var next *Table
	err := c.Intercept(func() (err error) {
		next, err = c.commit(ctx, base.Identifier, req)
		return err
	})
	if err != nil {
		return nil, err
	}
	return next, nil
}

func (c *MemoryCatalog) commit(ctx context.Context, id Identifier, req CommitRequest) (*Table, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	current, err := c.load(id)
	if err != nil {
		return nil, err
	}
	m, err := Apply(current.Metadata, current.MetadataLocation, req, time.Now())
	if err != nil {
		return nil, err
	}
	if m == current.Metadata {
		return current, nil
	}
	next, err := c.store(ctx, id, m, current.MetadataLocation)
	if err != nil {
		return nil, err
	}
	_ = c.io.Delete(ctx, ObsoleteMetadataFiles(current.Metadata, m)...) // the commit has succeeded regardless
	return next, nil
}
