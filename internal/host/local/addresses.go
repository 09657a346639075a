package local

import (
	"fmt"
	"io"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
)

// FreeAddress replaces a default address that another process has.
const FreeAddress = "127.0.0.1:0"

// MovedListener describes a listener that has taken a free port, because its default address is in use.
func MovedListener(name string, key config.StringKey, taken, url string) condition.Part {
	return condition.Part{
		Kind:  condition.Listener,
		Name:  name,
		State: condition.Degraded,
		Cause: fmt.Sprintf("%s is in use, so clients of that address reach another process; this node has %s instead",
			taken, url),
		Fix: fmt.Sprintf("stop that process and restart the node, or set %s", key),
	}
}

// PrintProblem prints a part that is not working as a warning of the startup summary.
func PrintProblem(w io.Writer, part condition.Part) {
	fmt.Fprintf(w, "\nWARNING: %s %s: %s; %s.\n", part.Kind, part.Name, part.Cause, part.Fix)
}
