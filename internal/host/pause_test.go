package host

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/wait"
)

func awaitPause(t *testing.T, e embedded, cause string, names ...string) {
	t.Helper()
	for _, name := range names {
		wait.For(t, name+" to be paused", func() error {
			part := partOf(e, condition.Service, name)
			if part.State != condition.Paused || !strings.Contains(part.Cause, cause) {
				return fmt.Errorf("it is %+v", part)
			}
			return nil
		})
	}
}

func (n *offeringNode) registerSchema(e embedded, subject, schema string) error {
	return n.rest(e, "registry").Try("POST", "/subjects/"+subject+"/versions", map[string]string{"schema": schema}, nil)
}

func expectError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestServicesArePausedWhileOneOfTheirTopicsIsReadOnly(t *testing.T) {
	n := startOfferingNode(t, t.TempDir(), nil)
	e := n.offer(Properties{"ottla.connect.enable": "true", "ottla.sql.enable": "true"})
	noError(t, n.registerSchema(e, "a", `"int"`))
	n.execute("CREATE TABLE t (id INT)")
	noError(t, n.rest(e, "connect").Try("GET", "/connectors", nil, nil))
	setReadOnly := func(readOnly bool) {
		topics := []string{"_schemas", "connect-offsets", "_ottla_sql"}
		req := standbyop.ReadOnlyRequest{Topics: topics, ReadOnly: readOnly}
		_, err := operation.Call[struct{}](t.Context(), n.kafka, standbyop.SetReadOnly, req)
		noError(t, err)
	}

	setReadOnly(true)
	awaitPause(t, e, "is read-only", "registry", "connect", "sql")
	noError(t, n.registerSchema(e, "a", `"int"`))
	expectError(t, n.registerSchema(e, "b", `"long"`), "The schema registry is read-only: topic _schemas")
	expectError(t, n.rest(e, "connect").Try("GET", "/connectors", nil, nil),
		"The service is paused: topic connect-offsets")
	noError(t, n.rest(e, "connect").Try("GET", "/health", nil, nil))

	setReadOnly(false)
	for _, name := range []string{"registry", "connect", "sql"} {
		awaitWorking(t, e, name)
	}
	noError(t, n.registerSchema(e, "b", `"long"`))
}

func TestServicesCreateNoTopicThatAStandbySelects(t *testing.T) {
	n := startOfferingNode(t, t.TempDir(), nil)
	define := func(exclude ...string) {
		def := mirror.Standby{Name: "dr", SourceID: model.ClusterID("source"), Topics: mirror.Filter{Exclude: exclude}}
		noError(t, n.Broker().ChangeMirror(t.Context(), mirror.Change{Standby: def.Name, Define: &def}))
		noError(t, n.CatchUp(t.Context()))
	}
	define()
	e := n.offer(Properties{"ottla.connect.enable": "true", "ottla.registry.enable": "true"})
	awaitPause(t, e, "the standby dr will copy", "registry", "connect")
	expectError(t, n.registerSchema(e, "a", `"int"`), "exclude the service's topics")
	if topics := n.topics(); len(topics) > 0 {
		t.Errorf("the services have created %q", topics)
	}

	define("_schemas")
	awaitWorking(t, e, "registry")
	if slices.Contains(n.topics(), "connect-configs") {
		t.Error("the worker has started too")
	}
}
