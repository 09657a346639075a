package worker_test

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/test/workertest"
)

func TestASinkTakesEveryTableThatASourceLists(t *testing.T) {
	id := connect.Field{Name: "id", Schema: &connect.Schema{Type: connect.TypeInt32}}
	row := &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{id}}
	describe := func(context.Context, connect.Env) ([]connect.CapturedTable, error) {
		return []connect.CapturedTable{{Key: row, Row: row}, {Row: row}, {Skipped: "it is unlogged"}}, nil
	}
	echo := func(_ context.Context, _ connect.Env, tables []connect.CapturedTable) (results []error, _ error) {
		for _, c := range tables {
			results = append(results, fmt.Errorf("key=%t row=%t skipped=%s", c.Key != nil, c.Row != nil, c.Skipped))
		}
		return results, nil
	}
	r := newRig(t)
	plugins := r.plugins()
	for i, c := range plugins.Connectors {
		if c.Source != nil {
			plugins.Connectors[i].Describe = describe
		} else {
			plugins.Connectors[i].CreateTables = echo
		}
	}
	w := workertest.Start(t, r.props, plugins)
	w.Put("from", counter())
	w.Put("to", sink())

	var listed []json.RawMessage
	var results []restclient.CreatedTable
	w.Do("GET", "/connectors/from/tables", nil, &listed)
	w.Do("POST", "/connectors/to/tables", listed, &results)
	equal(t, results, []restclient.CreatedTable{
		{Error: "key=true row=true skipped="},
		{Error: "key=false row=true skipped="},
		{Error: "key=false row=false skipped=it is unlogged"},
	})
}
