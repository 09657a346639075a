package restclient

import (
	"context"
	"net/http"
)

// The values of CreatedTable.About.
const (
	AboutTable  = "table"  // it does not exist, and is left to its first record
	AboutSource = "source" // it has rows of another source
	AboutRows   = "rows"   // it has rows, and the sink continues where it has left off
)

// A CreatedTable is what a sink reports about its table for one CapturedTable.
type CreatedTable struct {
	Name    string `json:"name"`
	Warning string `json:"warning,omitempty"`
	About   string `json:"about,omitempty"` // the kind of the warning, if a command can act on it
	Error   string `json:"error,omitempty"` // why the sink cannot keep the table equal to its source
}

// Tables returns the tables that a source's filters select in its database.
func (c Connect) Tables(ctx context.Context, name string) ([]CapturedTable, error) {
	return get[[]CapturedTable](ctx, c.Call, connectorPath(name, "/tables"))
}

// CreateTables has a sink create the tables that it lacks. The result is parallel to tables.
func (c Connect) CreateTables(ctx context.Context, name string, tables []CapturedTable) ([]CreatedTable, error) {
	return fetch[[]CreatedTable](ctx, c.Call, http.MethodPost, connectorPath(name, "/tables"), tables)
}
