package workcheck

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/worker/spec"
)

// The grace periods: how long a trouble may last in normal operation. With the time that it takes to notice one, each
// stays below 30 seconds.
const (
	// crashGrace covers the first attempts after an error, such as that of a broker that restarts.
	crashGrace = 5 * time.Second
	// restartGrace covers the restart of a process.
	restartGrace = 15 * time.Second
	// handoverGrace covers a rebalance that waits for the session of a crashed member.
	handoverGrace = 25 * time.Second
)

// maxCause is the most characters of a cause. A node's report has those of all its parts.
const maxCause = 1000

// An assessment is what one observation shows of a part.
type assessment struct {
	condition.Part
	// grace is the grace period: how long the state must last before it is reported.
	grace time.Duration
	// crashed means that the part has stopped with an error, and waits for its next attempt.
	crashed bool
	// crashes is how often it has done so since a worker started it, and lastError the latest cause.
	crashes   int64
	lastError string
}

func working(kind condition.PartKind, name string) assessment {
	return assessment{Part: condition.Part{Kind: kind, Name: name, State: condition.Working}}
}

// with returns the assessment with another state.
func (f assessment) with(state condition.State, cause, fix string) assessment {
	f.State = state
	f.Cause = presentable(cause)
	f.Fix = fix
	return f
}

// failedAfter returns the assessment with a failure that counts once it has outlasted the grace period.
func (f assessment) failedAfter(grace time.Duration, cause, fix string) assessment {
	f.grace = grace
	return f.with(condition.Failed, cause, fix)
}

// degradedAfter is failedAfter for a warning.
func (f assessment) degradedAfter(grace time.Duration, cause, fix string) assessment {
	f.grace = grace
	return f.with(condition.Degraded, cause, fix)
}

// presentable returns a cause as one short line without the passwords of URLs and connection strings. A worker has
// already removed the secrets of a connector's config, but a runner removes nothing.
func presentable(cause string) string {
	if cause == "" {
		return ""
	}
	redact := spec.Redactor(spec.Secrets(nil, map[string]string{"": cause}))
	return fmt.Sprintf("%.*s", maxCause, connectstatus.Cause(redact(cause)))
}

// worstFirst orders assessments by their states, and then by how soon they are reported.
func worstFirst(a, b assessment) int {
	order := []condition.State{
		condition.Failed, condition.Degraded, condition.Starting, condition.Working, condition.Paused,
	}
	return cmp.Or(
		cmp.Compare(slices.Index(order, a.State), slices.Index(order, b.State)),
		cmp.Compare(a.grace, b.grace),
	)
}
