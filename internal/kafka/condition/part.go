package condition

// PartKind is a kind of thing that should run. The values are label values of a metric, and must not change.
type PartKind string

// The kinds of parts.
const (
	Listener       PartKind = "listener"
	Certificate    PartKind = "certificate"
	Coordinator    PartKind = "coordinator"
	Service        PartKind = "service"
	Connector      PartKind = "connector"
	Task           PartKind = "task"
	View           PartKind = "view"
	Table          PartKind = "table"
	BackupSchedule PartKind = "backup_schedule"
)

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

// Part is something that should run, according to the configuration or the stored state, and whether it does.
type Part struct {
	Kind  PartKind `json:"kind"`
	Name  string   `json:"name"`
	State State    `json:"state"`
	Cause string   `json:"cause,omitempty"` // why it is not working
	Fix   string   `json:"fix,omitempty"`
}

// Condition returns the problem that a part is, if it is one.
func (p Part) Condition() (_ Condition, isProblem bool) {
	var c Condition
	what := string(p.Kind) + " " + p.Name + ": " + p.Cause
	switch p.State {
	case Failed:
		c = New(PartFailed, what)
	case Degraded:
		c = New(PartDegraded, what)
	default:
		return c, false
	}
	if p.Fix != "" {
		c.Fix = p.Fix
	}
	return c, true
}
