package company_test

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// This file judges what an operator sees: the findings of `ottla cluster health`, and the warnings in the logs. The
// only trouble that the test causes is the clean restart of each node, and the deletion of temporary topics.

// A restart lasts from the check before a node stops until the next node could stop.
type restart struct {
	cluster  *cluster
	node     int
	from, to time.Time
}

// A warning is a finding or a log line. A finding was true at some time between from and to.
type warning struct {
	cluster  *cluster
	text     string
	from, to time.Time
}

// An effect is a warning that the test rightly causes with a restart in the same cluster.
type effect struct {
	pattern string        // a regular expression, in which NODE stands for the ID of the restarted node
	lasts   time.Duration // after the restart
}

// healthEffects lists the true findings.
func (s *soak) healthEffects() []effect {
	return []effect{
		// The node is down, and then catches up.
		{pattern: `^warn: broker NODE at \S+ is fenced`},
		{pattern: `^warn: \d+ partitions? under-replicated .* out of sync: NODE$`},
		{pattern: `^warn: controller NODE (has not contacted|does not respond|is silent|is \d+ records behind)`},
		{pattern: `^bad: the controller quorum has 2 of 3 voters up.*: NODE;`},
		// The controller moves the leaders back at its next check.
		{pattern: `^warn: \d+ partitions? not led by the preferred replica`, lasts: s.leadersReturn()},
	}
}

// logEffects lists the warnings that an operator could act on, each with the action. A clean restart of a peer needs no
// action, so a line about a leader that has moved or a connection that is opened again does not belong here.
func logEffects() []effect { return nil }

func (e effect) explains(w warning, r restart) bool {
	duringRestart := w.to.After(r.from) && w.from.Before(r.to.Add(e.lasts))
	return w.cluster == r.cluster && duringRestart &&
		regexp.MustCompile(strings.ReplaceAll(e.pattern, "NODE", strconv.Itoa(r.node))).MatchString(w.text)
}

// healthWatch holds the findings of both clusters.
type healthWatch struct {
	polls atomic.Int64

	mu       sync.Mutex
	findings []warning
}

func (h *healthWatch) poll(monitors *tasks, c *cluster, pause time.Duration) {
	monitors.every(pause, func() error {
		from := time.Now()
		texts := c.findings()
		h.polls.Add(1)
		h.mu.Lock()
		defer h.mu.Unlock()
		for _, text := range texts {
			h.findings = append(h.findings, warning{cluster: c, text: text, from: from, to: time.Now()})
		}
		return nil
	})
}

// findings runs `ottla cluster health`. A command that fails without a finding counts as a finding.
func (c *cluster) findings() (texts []string) {
	out, runErr := c.try("cluster", "health", "-o", "json")
	problems, err := decodeRows[struct{ Level, What string }](out)
	if err != nil {
		return []string{err.Error()}
	}
	if runErr != nil && len(problems) == 0 {
		return []string{runErr.Error()}
	}
	for _, p := range problems {
		texts = append(texts, p.Level+": "+p.What) // What ends with the fix
	}
	return texts
}

func (s *soak) checkHealth(h *healthWatch, restarts []restart) {
	s.figure("health checks", h.polls.Load())
	if len(h.findings) == 0 {
		s.t.Error("health has noticed none of the restarts")
	}
	s.judge("health findings", h.findings, s.healthEffects(), restarts)
}

// checkLogs judges the logs of this tree's program.
func (s *soak) checkLogs(restarts []restart) {
	isWarning := regexp.MustCompile(`^(?:time=(\S+) )?(level=(?:WARN|ERROR).*|\s*(?i:warning|panic|fatal error)\b.*)`)
	var warnings []warning
	for _, c := range s.clusters() {
		for _, n := range c.nodes {
			if !n.Running() {
				s.t.Errorf("%s has exited: %v", n.name, n.Wait())
			}
			for line := range strings.Lines(n.Output()) {
				if match := isWarning.FindStringSubmatch(line); match != nil {
					at, _ := time.Parse(time.RFC3339, match[1]) // no restart explains a line without a time
					warnings = append(warnings, warning{cluster: c, text: n.name + ": " + match[2], from: at, to: at})
				}
			}
		}
	}
	s.judge("warnings in the logs", warnings, logEffects(), restarts)
}

// judge fails the test for the warnings that no effect explains. Warnings that differ only in numbers are reported once.
func (s *soak) judge(what string, warnings []warning, effects []effect, restarts []restart) {
	numbers := regexp.MustCompile(`\d+`)
	unexplained := map[string][]warning{}
	explained := 0
	for _, w := range warnings {
		causes := func(r restart) bool {
			return slices.ContainsFunc(effects, func(e effect) bool { return e.explains(w, r) })
		}
		if slices.ContainsFunc(restarts, causes) {
			explained++
			continue
		}
		kind := w.cluster.name + numbers.ReplaceAllString(w.text, "")
		unexplained[kind] = append(unexplained[kind], w)
	}
	for _, kind := range slices.Sorted(maps.Keys(unexplained)) {
		same := unexplained[kind]
		slices.SortFunc(same, func(a, b warning) int { return a.from.Compare(b.from) })
		s.t.Errorf("%s of %s, %d from %s to %s: %s", what, same[0].cluster.name, len(same),
			same[0].from.Format(time.TimeOnly), same[len(same)-1].to.Format(time.TimeOnly), same[0].text)
	}
	s.figure(what, fmt.Sprintf("%d caused by the test, %d others", explained, len(warnings)-explained))
}
