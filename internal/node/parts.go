package node

import (
	"cmp"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node/probe"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/tier/backup"
)

// partSources are the functions that report what should run in a node.
type partSources struct {
	mu  sync.Mutex
	all []func() []condition.Part
	// named has the listeners and their certificates. A listener that is opened again replaces its entries.
	named map[string]func() []condition.Part
}

func (s *partSources) set(kind condition.PartKind, name string, source func() []condition.Part) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.named == nil {
		s.named = make(map[string]func() []condition.Part)
	}
	s.named[string(kind)+" "+name] = source
}

func (s *partSources) list() (sources []func() []condition.Part) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(s.named)) {
		sources = append(sources, s.named[key])
	}
	return append(sources, s.all...)
}

// AddParts makes the node also report the parts that source returns, such as a service inside it. The function must
// do no I/O.
func (n *Node) AddParts(source func() []condition.Part) {
	n.partSources.mu.Lock()
	defer n.partSources.mu.Unlock()
	n.partSources.all = append(n.partSources.all, source)
}

// Watch describes a listener for Node.WatchListener.
type Watch struct {
	// Name identifies the listener in the node. A later listener with the same name replaces it.
	Name string
	// Certificates is nil without TLS. Its owner must call Refresh, unless it is from cert.Follow.
	Certificates *cert.Store
	// Usage, if not nil, returns the number of open connections, and their limit.
	Usage func() (open, limit int)
	// Evicts means that the listener still serves new connections at its limit, because it closes old ones.
	Evicts bool

	essential bool // see condition.Part.Essential
}

// WatchListener makes the node probe a listening TCP socket, and report it and its certificates as parts. The server
// must accept from the returned listener, which hides the probes from it, and close that one. A listener that stays
// closed is reported as failed.
func (n *Node) WatchListener(socket net.Listener, w Watch) net.Listener {
	probed := probe.Listen(socket, probe.Config{Name: w.Name, Dial: n.cfg.Dial, Usage: w.Usage, Evicts: w.Evicts})
	// The controller listeners of a migration belong to the guest, and the host reports them.
	cmp.Or(n.host, n).partSources.set(condition.Listener, w.Name, func() []condition.Part {
		parts := []condition.Part{probed.Part()}
		if w.Certificates != nil {
			parts = append(parts, w.Certificates.Parts(time.Now())...)
		}
		for i := range parts {
			parts[i].Essential = w.essential
		}
		return parts
	})
	return probed
}

// WatchCertificates makes the node report certificates that were not passed to WatchListener, for example because
// they are loaded later. A later call with the same name replaces them.
func (n *Node) WatchCertificates(name string, store *cert.Store) {
	n.partSources.set(condition.Certificate, name, func() []condition.Part { return store.Parts(time.Now()) })
}

// Parts returns what should run in this node, and whether it does. It does no I/O.
func (n *Node) Parts() (parts []condition.Part) {
	for _, source := range n.partSources.list() {
		parts = append(parts, source()...)
	}
	parts = append(parts, n.logins.Parts()...)
	if n.started.Load() && n.broker != nil {
		parts = append(parts, n.coordinatorParts()...)
		parts = append(parts, n.backupParts()...)
		parts = append(parts, n.schemas.Parts()...)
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

func (n *Node) backupParts() []condition.Part {
	if n.isRehearsal() {
		return []condition.Part{backup.RehearsalPart()}
	}
	if s := n.store.services.Load(); s != nil {
		return s.backup.Parts()
	}
	problem := n.storeProblem()
	if problem == "" || n.settings().Long(config.OttlaBackupIntervalMs) == 0 {
		return nil
	}
	return []condition.Part{backup.ProblemPart(condition.Failed, problem)}
}

// registerPartMetrics exports the number of parts in each state, and the names of as many as ottla.metrics.series
// allows, those with problems first.
func (n *Node) registerPartMetrics() {
	c := n.metrics.NewCollector()
	counts := c.Gauge("ottla_parts", "Number of components, by kind and state.", "kind", "state")
	problems := map[condition.Kind]metric.Emit{
		condition.PartFailed: c.Gauge("ottla_part_failed",
			"1 if the component has the condition part_failed, otherwise 0.", "kind", "name"),
		condition.PartDegraded: c.Gauge("ottla_part_degraded",
			"1 if the component has the condition part_degraded, otherwise 0.", "kind", "name"),
	}
	c.Register(func(s metric.Scrape) {
		parts := n.Parts()
		inState := make(map[condition.Part]int)
		for _, p := range parts {
			inState[condition.Part{Kind: p.Kind, State: p.State}]++
		}
		for _, kind := range condition.PartKinds() {
			for _, state := range condition.States() {
				counts(s, float64(inState[condition.Part{Kind: kind, State: state}]), string(kind), string(state))
			}
		}
		for kind, gauge := range problems {
			largest := n.metrics.Largest()
			for labels, value := range partsWithCondition(parts, kind) {
				largest.Add(value, labels[0], labels[1])
			}
			largest.Emit(s, gauge)
		}
	})
}

// partsWithCondition returns 1 or 0 for each kind and name of parts. Two certificates can have one name.
func partsWithCondition(parts []condition.Part, kind condition.Kind) map[[2]string]float64 {
	values := make(map[[2]string]float64)
	for _, p := range parts {
		labels := [2]string{string(p.Kind), p.Name}
		if c, _ := p.Condition(); c.Kind == kind {
			values[labels] = 1
		} else if _, known := values[labels]; !known {
			values[labels] = 0
		}
	}
	return values
}
