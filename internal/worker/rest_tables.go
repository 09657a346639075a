package worker

import (
	"errors"
	"net/http"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/worker/store"
	"ottla.dev/ottla/internal/worker/task"
)

// A sink creates a table when it gets the table's first record, so an empty table would be missing from the copy of a
// database. The endpoints of /connectors/NAME/tables close that gap. GET lists the tables of a source with their
// schemas, and POST gives such a list to a sink, which creates the empty tables in its own system and checks the
// existing tables.

func (w *Worker) tableEndpoints() map[string]endpoint {
	java := rejectJava("does not know its tables")
	return map[string]endpoint{
		"GET":  w.either(w.getCapturedTables, java),
		"POST": w.either(w.postTables, java),
	}
}

// prepareStored prepares the connector that the path names. It acts for the sender of the request, as a validation
// does, so that a request cannot borrow the rights of the connector's owner in the cluster.
func (w *Worker) prepareStored(r request) (*prepared, error) {
	c, err := w.connector(r)
	if err != nil {
		return nil, err
	}
	p, err := w.prepareConnector(c)
	if err != nil {
		return nil, err
	}
	if _, err := w.configOwner(c); err != nil { // no task would run with this config either
		return nil, err
	}
	if err := connect.Errors(p.Problems); err != nil {
		return nil, reject(http.StatusConflict, "%s", p.redact(err.Error()))
	}
	p.owner = httpauth.ActorOf(r.Context())
	return p, nil
}

func (w *Worker) getCapturedTables(r request) (int, any, error) {
	p, err := w.prepareStored(r)
	if err != nil {
		return 0, nil, err
	}
	if p.Connector.Describe == nil {
		return 0, nil, reject(http.StatusBadRequest, "connector %s does not capture tables; name the source connector",
			p.name)
	}
	tables := w.describeTables(r.Context(), p)
	if failure, failed := errors.AsType[connect.Problem](connect.Errors(p.Problems)); failed {
		return 0, nil, reject(http.StatusBadGateway, "connector %s: %s", p.name, failure.Message)
	}
	return http.StatusOK, tables, nil
}

func (w *Worker) postTables(r request) (int, any, error) {
	var body []CapturedTable
	if err := r.decode(&body); err != nil {
		return 0, nil, err
	}
	p, err := w.prepareStored(r)
	switch {
	case err != nil:
		return 0, nil, err
	case p.Connector.CreateTables == nil:
		return 0, nil, reject(http.StatusBadRequest, "connector %s does not create tables", p.name)
	case w.rehearsal.Load():
		return 0, nil, reject(http.StatusConflict, "a rehearsal of a restore must not write to other systems")
	}
	tables := make([]connect.CapturedTable, len(body))
	for i, t := range body {
		if tables[i], err = parseCapturedTable(t); err != nil {
			return 0, nil, reject(http.StatusBadRequest, "table %.200q: %v", t.Name, err)
		}
	}

	// A problem with one table becomes a warning or an error in its result, and does not fail the request.
	results := make([]restclient.CreatedTable, len(tables))
	err = task.Protect(func() error {
		outcomes, err := p.Connector.CreateTables(r.Context(), w.env(p, store.NoTask, nil), tables)
		for i, outcome := range outcomes {
			results[i].Name = tables[i].Name
			if problem, _ := errors.AsType[connect.Problem](outcome); problem.Warning {
				results[i].Warning = p.redact(problem.Message)
				results[i].About = problem.Property
			} else if outcome != nil {
				results[i].Error = p.redact(outcome.Error())
			}
		}
		return err
	})
	if err != nil {
		return 0, nil, reject(http.StatusBadGateway, "%s", p.redact(err.Error()))
	}
	return http.StatusOK, results, nil
}

// parseCapturedTable is the reverse of newCapturedTable, for the members that a sink needs.
func parseCapturedTable(t CapturedTable) (out connect.CapturedTable, err error) {
	out = connect.CapturedTable{
		Name: t.Name, Topic: t.Topic, Empty: t.Empty, Database: t.Database, Schema: t.Schema, Table: t.Table,
		Skipped: t.Skipped,
	}
	if t.Key != nil {
		out.Key, err = parseStructSchema(t.Key)
	}
	if t.Row != nil && err == nil {
		out.Row, err = parseStructSchema(t.Row)
	}
	return out, err
}

func parseStructSchema(text []byte) (*connect.Schema, error) {
	schema, err := convert.ParseJSONSchema(text)
	if err == nil && (schema == nil || schema.Type != connect.TypeStruct) {
		return nil, errors.New("key and row must be the schemas of structs")
	}
	return schema, err
}
