package iceberg

import (
	"context"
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
