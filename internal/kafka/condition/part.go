package condition

import (
	"strings"

	"ottla.dev/ottla/internal/text/finding"
)

// PartKind is a kind of thing that should run. The values are label values of a metric, and must not change.
type PartKind string

// The kinds of parts.
const (
	Listener       PartKind = "listener"
	Certificate    PartKind = "certificate"
	Login          PartKind = "login"
	Authorizer     PartKind = "authorizer"
	Coordinator    PartKind = "coordinator"
	Service        PartKind = "service"
	Connector      PartKind = "connector"
	Task           PartKind = "task"
	View           PartKind = "view"
	Table          PartKind = "table"
	BackupSchedule PartKind = "backup_schedule"
	Standby        PartKind = "standby"
)

// PartKinds returns all kinds of parts, each before those that depend on it.
func PartKinds() []PartKind {
	return []PartKind{
		Listener, Certificate, Login, Authorizer, Coordinator, Service, Connector, Task, View, Table,
		BackupSchedule, Standby,
	}
}

// OfCluster reports whether parts of this kind exist once in a cluster, whichever nodes report them. Their problems
// are not those of a node.
func (k PartKind) OfCluster() bool {
	switch k {
	case Authorizer, Coordinator, Connector, Task, View, Table, BackupSchedule, Standby:
		return true
	}
	return false
}

// CatalogService is the name of the service that is the Iceberg catalog.
const CatalogService = "iceberg"

// State is what a part is doing. The values are label values of a metric, and must not change.
type State string

// The states of parts.
const (
	Working State = "working"
	// Idle means that the part has no work yet, and starts at its first use.
	Idle State = "idle"
	// Starting means that the part has not been seen to work yet, but is not overdue.
	Starting State = "starting"
	// Paused means that a user has paused or stopped the part.
	Paused State = "paused"
	// Degraded means that the part works, but needs attention.
	Degraded State = "degraded"
	Failed   State = "failed"
)

// States returns all states. If nodes disagree about a part, the later one counts.
func States() []State { return []State{Idle, Starting, Working, Paused, Degraded, Failed} }

// Part is something that should run, according to the configuration or the stored state, and whether it does.
type Part struct {
	Kind   PartKind `json:"kind"`
	Name   string   `json:"name"`
	State  State    `json:"state"`
	Detail string   `json:"detail,omitempty"` // such as an address or a date of expiry
	Cause  string   `json:"cause,omitempty"`  // why it is not working
	Fix    string   `json:"fix,omitempty"`

	// URL is where a service accepts clients. Its host may be a wildcard or a loopback address.
	URL string `json:"url,omitempty"`
	// PublicCause, if it is set, replaces Cause for callers who have not logged in. It names no files.
	PublicCause string `json:"-"`
	// HasCondition means that the node reports the problem as a condition of another kind, such as BackupFailing.
	HasCondition bool `json:"has_condition,omitempty"`
	// Essential means that the node needs the part to serve Kafka clients or to replicate.
	Essential bool `json:"essential,omitempty"`
	// BlocksStart means that the problem would keep the part from starting again.
	BlocksStart bool `json:"blocks_start,omitempty"`
	// OnlyPeer is set for a login that fails at a single node. It is that node's name, such as "broker 3".
	OnlyPeer string `json:"only_peer,omitempty"`
}

// Condition returns the problem that a part is, if it is one and no other condition reports it.
func (p Part) Condition() (_ finding.Finding, isProblem bool) {
	var kind finding.Kind
	switch {
	case p.HasCondition:
		return finding.Finding{}, false
	case p.State == Failed && p.Kind == Service && p.Name == CatalogService:
		kind = CatalogUnavailable // users' alert rules select this kind
	case p.State == Failed:
		kind = PartFailed
	case p.State == Degraded:
		kind = PartDegraded
	default:
		return finding.Finding{}, false
	}
	what := strings.ReplaceAll(p.Cause, "\n", "; ")
	if p.Kind != Coordinator { // its cause names it
		what = string(p.Kind) + " " + p.Name + ": " + what
	}
	c := New(kind, what)
	if p.Fix != "" {
		c.Fix = p.Fix
	}
	return c, true
}
