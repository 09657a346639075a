package worker_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
)

// quoting is a sink whose errors quote the record, as those of databases do.
type quoting struct {
	task    connect.SinkTask
	rejects bool
}

func (q quoting) Put(ctx context.Context, records []*connect.SinkRecord) error {
	err := fmt.Errorf(`invalid input for column "card": %q; %[1]s is too long`, records[0].Value)
	if q.rejects {
		return q.task.Reject(ctx, records[0], err)
	}
	return err
}

func (quoting) Close() error { return nil }

func TestErrorsHideTheValuesOfRecords(t *testing.T) {
	r := newRig(t)
	w := workertest.Start(t, r.props, connect.Plugins{Connectors: []connect.Connector{{
		Class:  "Quoting",
		Config: connect.ConfigDef{{Name: "rejects", Type: connect.PropertyBoolean, Default: "true"}},
		Sink: func(_ context.Context, env connect.Env, task connect.SinkTask) (connect.Sink, error) {
			return quoting{task, env.Config.Bool("rejects")}, nil
		},
	}}})
	const card = "4111 1111"
	r.produce("in", card)
	for name, more := range map[string][]string{
		"failed": nil,
		"batch":  {"rejects", "false"},
		"skipped": {
			"errors.tolerance", "all", "errors.deadletterqueue.topic.name", "dead",
			"errors.deadletterqueue.context.headers.enable", "true",
			"errors.deadletterqueue.topic.replication.factor", "1",
		},
	} {
		// Put would fail the test if the task has already failed.
		w.Do("PUT", "/connectors/"+name+"/config", with(sink(more...), "connector.class", "Quoting"), nil)
		status := awaitStatus(w, name, func(s worker.Status) bool {
			return len(s.Tasks) == 1 && s.Tasks[0].Details.LastError != ""
		})
		contains(t, status.Tasks[0].Details.LastError, `column "card": "[hidden]"; [hidden] is too long`, "in-0")
		if text := fmt.Sprint(status) + w.Log(); strings.Contains(text, card) {
			t.Errorf("%s: the value is in %s", name, text)
		}
	}
	contains(t, fmt.Sprintf("%s", testbed.Consume(t, r.bootstrap, "dead", 1)[0].Headers), card+" is too long")
}

func TestNoWriteAcceptsThePlaceholderOfASecret(t *testing.T) {
	w := newRig(t).start()
	w.Put("c", counter("pass", "hunter2"))
	const config = `{"connector.class":"Counter","topic":"out","pass":"db://host?password=[hidden]"}`
	for _, request := range [][3]string{
		{http.MethodPut, "/connectors/c/config", config},
		{http.MethodPatch, "/connectors/c/config", `{"pass":"[hidden]"}`},
		{http.MethodPost, "/connectors", `{"name":"d","config":` + config + `}`},
	} {
		_, body := call(t, w.URL, request[0], request[1], request[2])
		contains(t, body, "the value of pass has the placeholder [hidden]")
	}
	awaitBody(t, w.URL, "/connectors/c/config", "hunter2")
}
