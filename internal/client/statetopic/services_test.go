package statetopic_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"time"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/iceberg/catalog"
	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/runner"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/worker/store"
)

// A service is a user of the package.
type service struct {
	name, topic string
	fenced      bool // it writes in transactions
	open        func(*rig) (instance, error)
}

// An instance has a state of named items, such as subjects or connectors.
type instance struct {
	// add fails if the name is taken, unless that is no error for the service.
	add func(name string) error
	// list returns a text that has all names.
	list  func() (string, error)
	close func()
	// problem is what the health of a node shows.
	problem func() error
}

func services() []service {
	return []service{
		{name: "registry", topic: "_schemas", fenced: true, open: openRegistry},
		{name: "connect", topic: "connect-configs", fenced: true, open: openConnect},
		{name: "sql", topic: "_ottla_sql", open: openSQL},
		{name: "iceberg", topic: "__ottla_iceberg", fenced: true, open: openIceberg},
	}
}

func call(h http.Handler, method, path, body string) (string, error) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
	if w.Code != http.StatusOK {
		return "", errors.New(w.Body.String())
	}
	return w.Body.String(), nil
}

func openRegistry(r *rig) (instance, error) {
	cfg := registry.Config{Properties: r.registry, ClientOptions: r.options(), Log: r.log(), Waiting: r.note}
	opened, err := registry.Open(r.Context(), cfg)
	if err != nil {
		return instance{}, err
	}
	h := opened.Handler()
	return instance{
		add: func(name string) error {
			body := fmt.Sprintf(`{"schema": "{\"type\": \"int\", \"n\": \"%s\"}"}`, name)
			_, err := call(h, "POST", "/subjects/"+name+"/versions", body)
			return err
		},
		list:    func() (string, error) { return call(h, "GET", "/subjects", "") },
		problem: opened.Problem,
		close:   func() { opened.Close(context.Background()) },
	}, nil
}

func openConnect(r *rig) (instance, error) {
	topic := store.Topic{Name: "connect-configs", Transactional: true, Witness: "connect-status", Waiting: r.note}
	configs, err := store.OpenConfigs(r.Context(), r.options(), topic, "g", r.log(), func(string, string) {})
	if err != nil {
		return instance{}, err
	}
	statuses, err := store.OpenStatuses(r.Context(), r.options(), store.Topic{Name: topic.Witness})
	if err != nil {
		configs.Close()
		return instance{}, err
	}
	stopWitness := configs.KeepWitness(statuses)
	return instance{
		add: func(name string) error {
			return configs.Update(r.Context(), func(b *store.Batch) error {
				if _, taken := configs.Get(name); taken {
					return errors.New("the connector exists")
				}
				b.PutConfig(name, store.Config{Properties: map[string]string{}})
				return nil
			})
		},
		list: func() (string, error) {
			err := configs.Sync(r.Context())
			all, _ := configs.All()
			return fmt.Sprint(all), err
		},
		problem: configs.Problem,
		close: func() {
			stopWitness()
			configs.Close()
			statuses.Close()
		},
	}, nil
}

// rows is an sql.Output.
type rows struct{ strings.Builder }

func (*rows) Flush() error { return nil }

func (r *rows) Write(changes []sql.Change) error {
	for _, c := range changes {
		if string(value.AppendText(nil, c.Value[1])) == "table" {
			r.WriteString(string(value.AppendText(nil, c.Value[0])) + " ")
		}
	}
	return nil
}

func (r *rig) sql(text string) (string, error) {
	statements, err := syntax.Parse(text)
	if err != nil {
		return "", err
	}
	var out rows
	options := sql.Options{Warn: func(warning string) { r.note(errors.New(warning)) }}
	_, err = session.New(r.options(), time.Minute).Execute(r.Context(), statements[0], options,
		func([]sql.Column, bool) (sql.Output, error) { return &out, nil })
	return out.String(), err
}

func openSQL(r *rig) (instance, error) {
	cfg := runner.Config{Client: r.options(), StateDir: r.T.TempDir(), Memory: 8 << 20, Log: r.log()}
	running, err := runner.Start(cfg)
	if err != nil {
		return instance{}, err
	}
	return instance{
		add: func(name string) error {
			_, err := r.sql("CREATE TABLE " + name + " (id int PRIMARY KEY)")
			return err
		},
		list:    func() (string, error) { return r.sql("SHOW TABLES") },
		problem: running.Problem,
		close:   func() { running.Close(context.Background()) },
	}, nil
}

func openIceberg(r *rig) (instance, error) {
	started, err := catalog.Start(catalog.Config{
		Warehouse:     objstore.Location{URL: "file://" + r.warehouse},
		ClientOptions: r.options(),
		Log:           r.log(),
	})
	if err != nil {
		return instance{}, err
	}
	h := started.Handler()
	return instance{
		add: func(name string) error {
			_, err := call(h, "POST", "/v1/namespaces", `{"namespace": ["`+name+`"]}`)
			return err
		},
		list:    func() (string, error) { return call(h, "GET", "/v1/namespaces", "") },
		problem: started.Problem,
		close:   func() { started.Close(context.Background()) },
	}, nil
}

// open starts an instance, which is closed with the test unless the caller does that.
func (r *rig) open() (instance, error) {
	opened, err := r.service.open(r)
	if err == nil {
		opened.close = sync.OnceFunc(opened.close)
		r.T.Cleanup(opened.close)
	}
	return opened, err
}
