package health

import (
	"maps"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/kafka/condition"
)

// Sources are the functions that report what should run in a node.
type Sources struct {
	mu  sync.Mutex
	all []func() []condition.Part
	// named has the listeners and their certificates. A listener that is opened again replaces its entries.
	named map[string]func() []condition.Part
}

// Add adds a source. It must do no I/O.
func (s *Sources) Add(source func() []condition.Part) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = append(s.all, source)
}

// Set adds a source, in place of an earlier one of the same kind and name.
func (s *Sources) Set(kind condition.PartKind, name string, source func() []condition.Part) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.named == nil {
		s.named = make(map[string]func() []condition.Part)
	}
	s.named[string(kind)+" "+name] = source
}

func (s *Sources) list() (sources []func() []condition.Part) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(s.named)) {
		sources = append(sources, s.named[key])
	}
	return append(sources, s.all...)
}

// Parts returns what should run in this node, and whether it does. It does no I/O.
func (m *Monitor) Parts() (parts []condition.Part) {
	for _, source := range m.cfg.Sources.list() {
		parts = append(parts, source()...)
	}
	parts = append(parts, m.cfg.Logins.Parts()...)
	if m.started.Load() && m.node.Broker != nil {
		parts = append(parts, m.coordinatorParts()...)
		parts = append(parts, m.node.BrokerParts()...)
	}
	return condition.Distinct(withoutContradicted(parts))
}

// withoutContradicted drops a listener that passes its probes if another source reports a problem of it, such as that
// it is not at its default address.
func withoutContradicted(parts []condition.Part) []condition.Part {
	isProblem := func(p condition.Part) bool { return p.State == condition.Degraded || p.State == condition.Failed }
	troubled := make(map[string]bool)
	for _, p := range parts {
		if p.Kind == condition.Listener && isProblem(p) {
			troubled[p.Name] = true
		}
	}
	return slices.DeleteFunc(parts, func(p condition.Part) bool {
		return p.Kind == condition.Listener && !isProblem(p) && troubled[p.Name]
	})
}
