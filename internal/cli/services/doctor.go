package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/connectcmd"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/explain"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/host/workcheck"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/text/errcode"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/worker"
)

// Diagnose adds the problems of the connectors of a worker's group to those of the cluster.
func (services) Diagnose(
	ctx context.Context, e command.Endpoint, cluster []finding.Finding, reported []condition.Entry,
) []finding.Finding {
	found := slices.Clone(cluster)
	c := rest.WorkerPeer("--connect-url").Client(e)
	all, outage, err := connectcmd.Statuses(ctx, c, nil)
	if errors.Is(err, errcode.ServicePaused) { // another cluster runs the connectors
		return found
	}
	if status := restclient.Status(err); status == http.StatusUnauthorized || status == http.StatusForbidden {
		check := admin.Check{Subject: "the worker's connectors", Remedy: "use a login that may list connectors"}
		return append(found, check.Skipped(err)...)
	}
	if err != nil {
		return append(found, finding.Finding{
			Level: finding.Bad,
			What:  "Connect: " + strings.ReplaceAll(err.Error(), "\n", "; "),
		})
	}
	if outage != "" {
		found = append(found, javaOutage(outage, all))
	}
	configs, _ := c.Connect().Configs(ctx) // none if the user may not read them
	for _, s := range all {
		if s.Type != "source" {
			explainSinkGroup(found, s.Name, configs[s.Name])
		}
		if !s.Connector.Details.Unreachable { // javaOutage has named it
			found = append(found, workcheck.ConnectorProblems(s, configs[s.Name], reported, time.Now())...)
		}
	}
	return found
}

// DiagnoseQueries returns the problems of the persistent queries that the nodes have not reported.
func (services) DiagnoseQueries(
	ctx context.Context, connect func(...kgo.Opt) (*kgo.Client, error), timeout time.Duration,
	reported []condition.Entry,
) []finding.Finding {
	s := &session.Session{Connect: connect, Timeout: timeout}
	queries, err := s.Queries(ctx)
	check := admin.Check{
		Subject: "materialized views",
		Right:   "Read on the topics " + catalog.Topic + " and " + catalog.ReportTopic,
	}
	switch {
	case err == nil && slices.ContainsFunc(reported, func(p condition.Entry) bool { return p.Kind == condition.View }):
		return workcheck.OutdatedQueries(queries)
	case err == nil:
		return append(workcheck.QueryProblems(queries), workcheck.OutdatedQueries(queries)...)
	case len(reported) > 0: // the nodes have looked for views with their own rights
		return nil
	case sqlstate.Of(err) == sqlstate.InsufficientPrivilege:
		return check.Denied()
	}
	return check.Skipped(err)
}

// javaOutage is the one problem for an unreachable Java cluster and all its connectors.
func javaOutage(outage string, all []worker.Status) finding.Finding {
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
	return finding.Finding{
		Level: finding.Bad,
		What:  output.Escape(what),
		Fix:   "check the Java workers, and the ottla.connect.java.* properties of Ottla's workers",
	}
}

// explainSinkGroup replaces the advice to delete an empty group, if that group has the offsets of a sink.
func explainSinkGroup(problems []finding.Finding, sink string, config map[string]string) {
	group := cmp.Or(config["consumer.override.group.id"], "connect-"+sink)
	for i, p := range problems {
		if p.Kind == explain.EmptyGroup && p.Subject == group {
			problems[i].Fix = fmt.Sprintf("it holds the offsets of connector %s; run %s for details",
				output.Escape(sink), finding.Ottla("connect status %s", sink))
		}
	}
}
