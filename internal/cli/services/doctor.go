package services

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/worker"
)

// Diagnose adds the problems of the connectors of a worker's group to those of the cluster.
func (services) Diagnose(ctx context.Context, e cli.Endpoint, cluster []admin.Problem) []admin.Problem {
	found := slices.Clone(cluster)
	c := &rest{url: e.URL, config: e.CommandConfig, timeout: e.Timeout, peer: workerPeer("--connect-url")}
	all, outage, err := c.statuses(ctx, nil)
	if err != nil {
		return append(found, admin.Problem{
			Level: admin.Bad,
			What:  "Connect: " + strings.ReplaceAll(err.Error(), "\n", "; "),
		})
	}
	if outage != "" {
		found = append(found, javaOutage(outage, all))
	}
	for group, name := range c.sinkGroups(ctx, all) {
		for i, p := range found {
			if strings.HasPrefix(p.What, "group "+group+" has no members") {
				found[i].Fix = fmt.Sprintf(
					"it holds the offsets of connector %s; run `ottla connect status %[1]s` for details",
					output.Escape(name),
				)
			}
		}
	}
	for _, s := range all {
		for _, r := range statusRows(s) {
			add := func(level admin.Level, format string, a ...any) {
				found = append(found, admin.Problem{
					Level: level,
					What:  output.Escape(r.located() + fmt.Sprintf(format, a...)),
				})
			}
			switch {
			case r.State == failed:
				add(admin.Bad, " has failed%s: %s", r.position(), r.Detail)
			case r.State == "UNASSIGNED":
				add(admin.Warn, " is not assigned to a worker; if that lasts, check the workers' logs")
			case r.Skipped != nil && *r.Skipped > 0:
				add(admin.Warn, " has skipped %d of its records; the last error was: %s", *r.Skipped, r.LastError)
			case r.Failures > 0:
				add(admin.Warn, " has restarted after a failure (%d in all)%s; the last error was: %s",
					r.Failures, r.position(), r.LastError)
			}
			for _, w := range r.Warnings {
				add(admin.Warn, ": %s", connectstatus.Cause(w))
			}
		}
	}
	return found
}

// javaOutage is the one problem for an unreachable Java cluster and all its connectors.
func javaOutage(outage string, all []worker.Status) admin.Problem {
	var names []string
	for _, s := range all {
		if s.Connector.Details.Unreachable {
			names = append(names, s.Name)
		}
	}
	what := "Connect: " + outage
	if len(names) > 0 {
		what += "; the state of its connectors is unknown: " + strings.Join(names, ", ")
	}
	return admin.Problem{
		Level: admin.Bad,
		What:  output.Escape(what),
		Fix:   "check the Java workers, and the ottla.connect.java.* properties of Ottla's workers",
	}
}

// located is unit, with the runtime if there are two.
func (r statusRow) located() string {
	if r.Runtime == "" {
		return r.unit()
	}
	return r.unit() + " (runtime " + r.Runtime + ")"
}

// sinkGroups returns the names of the sinks by their consumer groups.
func (c *rest) sinkGroups(ctx context.Context, all []worker.Status) map[string]string {
	var expanded map[string]struct {
		Info struct{ Config map[string]string }
	}
	_, _ = c.do(ctx, http.MethodGet, "/connectors?expand=info", nil, &expanded) // the user may not be allowed to read configs
	groups := map[string]string{}
	for _, s := range all {
		if s.Type != "source" {
			groups[cmp.Or(expanded[s.Name].Info.Config["consumer.override.group.id"], "connect-"+s.Name)] = s.Name
		}
	}
	return groups
}

// position returns the lag and the time of the last record in parentheses, as far as they are known.
func (r statusRow) position() string {
	var known []string
	if r.Lag != nil {
		known = append(known, fmt.Sprintf("lag %d", *r.Lag))
	}
	if r.LastRecord != nil {
		known = append(known, "last record at "+r.LastRecord.String())
	}
	if len(known) == 0 {
		return ""
	}
	return " (" + strings.Join(known, ", ") + ")"
}
