package reader

import (
	"regexp"
	"strings"
)

// Some commands write their result to a temporary collection, and then rename it to the target. An aggregation with
// $out, for example, fills tmp.agg_out.UUID, and the change stream reports these inserts like any others. Capturing
// them would create a new topic for every run, so this file recognizes such collections by their names.

// temporaryName matches the server's exact naming patterns, so that a user's collection such as tmp.agg_out.mine is
// still captured. The first form is used by $out and mapReduce, and the second by renameCollection between databases,
// convertToCapped and applyOps. The temporary collections of resharding and time series start with "system.", and
// Namespace.Contains already excludes them.
var temporaryName = regexp.MustCompile(`^tmp(?:\.agg_out\.[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|` +
	`[0-9A-Za-z]{5}\.(?:renameCollection|rename|create|convertToCapped\.(?s:.+)))$`)

// Temporary reports whether n is a temporary collection of the server. Its documents matter only if it
// is renamed, and are then read from the target.
func (n Namespace) Temporary() bool {
	// The prefix test spares most events the regular expression.
	return strings.HasPrefix(n.Collection, "tmp") && temporaryName.MatchString(n.Collection)
}
