package registry

import (
	"errors"
	"log/slog"
	"net/http"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sys/intake"
)

// InMemory returns the routes that serializers use, for tests that have no cluster. Requests go through the same
// functions as in a Registry, but the records of a change are applied to the state at once, and are not stored.
func InMemory() (http.Handler, error) {
	defaults, err := parseSettings(nil)
	r := &Registry{settings: defaults, log: slog.New(slog.DiscardHandler)}
	if err := errors.Join(err, r.registerMetrics()); err != nil {
		return nil, err
	}
	m := &memory{state: newState(defaults.level)}
	mux := http.NewServeMux()
	gate := intake.NewGate(defaults.limits())
	for pattern, h := range map[string]handler{
		"GET /schemas/ids/{id}":                      m.read(getSchema),
		"GET /schemas/ids/{id}/subjects":             m.read(schemaSubjects),
		"GET /subjects":                              m.read(listSubjects),
		"POST /subjects/{subject}":                   m.read(lookupSchema),
		"GET /subjects/{subject}/versions":           m.read(listVersions),
		"GET /subjects/{subject}/versions/{version}": m.read(getVersion),
		"POST /subjects/{subject}/versions":          m.write(registerSchema),
		"PUT /config":                                m.write(putConfig),
		"PUT /config/{subject}":                      m.write(putConfig),
	} {
		mux.Handle(pattern, r.serve(gate, h))
	}
	return mux, nil
}

// memory is a state that has no topic.
type memory struct {
	mu    sync.Mutex
	state *state
}

func (m *memory) read(f query) handler {
	return func(q *request) (any, error) {
		m.mu.Lock()
		defer m.mu.Unlock()
		return f(m.state, q)
	}
}

func (m *memory) write(f func(*state, *request) (any, []*kgo.Record, error)) handler {
	return func(q *request) (any, error) {
		m.mu.Lock()
		defer m.mu.Unlock()
		// A response is encoded after the lock has been released, and may refer to the old state.
		m.state = m.state.clone()
		response, records, err := f(m.state, q)
		if err != nil {
			return nil, err
		}
		for _, r := range records {
			if err := m.state.apply(r.Key, r.Value); err != nil {
				return nil, err
			}
		}
		return response, nil
	}
}
