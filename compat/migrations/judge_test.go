package migrations_test

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/test/wait"
)

const (
	// compareInterval is long, because each comparison reads a whole copy.
	compareInterval = 2 * time.Second
	// A status must name the table for this long before the copy counts as reported. A task that fails and recovers,
	// or a warning that a repair is about to end, is no outcome yet.
	reportedFor    = 20 * time.Second
	longestVerdict = 5 * wait.Limit
)

var (
	errUnread = errors.New("the copy has not been read")
	// namesMigrated matches the names of the table, its topic and its copies, but not those of a tool's own tables.
	namesMigrated = regexp.MustCompile(`(^|[^_]|[a-z0-9]_)` + migrated + `(_view)?\b`)
)

// A status is what a connector's status says, or why there is none.
type status struct {
	err       error
	Connector struct{ State string }
	Tasks     []struct {
		State, Trace string
		Ottla        struct {
			Activity string
			Warnings []string
			Tables   []struct{ Table, State, Detail string }
		}
	}
}

func (h *history) status(connector string) (s status) {
	s.err = h.worker.Try("GET", "/connectors/"+connector+"/status", nil, &s)
	return s
}

func (s status) String() string { return fmt.Sprintf("%s %+v (%v)", s.Connector.State, s.Tasks, s.err) }

func (s status) stopped() error {
	if s.Connector.State != "STOPPED" || len(s.Tasks) > 0 {
		return errors.New(s.String())
	}
	return nil
}

// isRepairing reports whether the connector is about to read a table again, or does so.
func (s status) isRepairing() bool {
	for _, task := range s.Tasks {
		for _, table := range task.Ottla.Tables {
			if slices.Contains([]string{"waiting", "reading", "removing"}, table.State) {
				return true
			}
		}
	}
	return false
}

// problems returns what the status says against a copy.
func (s status) problems() (problems []string) {
	for _, task := range s.Tasks {
		problems = append(problems, task.Ottla.Warnings...)
		if task.State == "FAILED" {
			problems = append(problems, task.Trace)
		}
		for _, table := range task.Ottla.Tables {
			problems = append(problems, fmt.Sprint(table))
		}
	}
	return problems
}

// naming returns the problems that name the migrated table.
func naming(problems []string) []string {
	return slices.DeleteFunc(problems, func(problem string) bool {
		return !namesMigrated.MatchString(problem)
	})
}

// A copyCheck is the comparison of one copy, until it has an outcome.
type copyCheck struct {
	target     target
	table      string
	want       *original
	difference error
	problems   []string
	namedSince time.Time
	outdated   bool // it is a view that has failed
}

func (c *copyCheck) String() string { return c.target.name + " of " + c.table }

func (c *copyCheck) compare() {
	got, err := c.target.read(c.table)
	if err == nil {
		err = c.want.compare(got)
	}
	if fmt.Sprint(err) != fmt.Sprint(c.difference) { // the copy is still catching up
		c.namedSince = time.Time{}
	}
	c.difference = err
	c.outdated = got.failure != nil
}

// judge waits until no repair is under way, and each copy is equal or reported. The database no longer changes.
func (h *history) judge() {
	var checks []*copyCheck
	for _, table := range []string{migrated, bystander} {
		want, err := h.source.read(table)
		h.must(err)
		for _, target := range h.targets {
			checks = append(checks, &copyCheck{target: target, table: table, want: want, difference: errUnread})
		}
	}
	var capture status
	round := func() error {
		capture = h.status(h.name)
		if capture.isRepairing() { // which can still change a copy that is equal
			for _, c := range checks {
				c.difference = errUnread
				c.namedSince = time.Time{}
			}
			return errors.New("a repair has not ended")
		}
		var open []error
		for _, c := range checks {
			open = append(open, h.settle(c, capture))
		}
		return errors.Join(open...)
	}
	// The limit starts again whenever a copy changes, so that a busy machine fails no seed.
	var last string
	changedAt := time.Now()
	err := wait.Every(h.Context(), compareInterval, longestVerdict, func() error {
		err := round()
		if differences := differencesOf(checks); differences != last {
			last = differences
			changedAt = time.Now()
		}
		if err != nil && time.Since(changedAt) > wait.Limit {
			return wait.Stop(err)
		}
		return err
	})
	if err != nil {
		h.Errorf("%v\nthe capture connector: %v", err, capture)
	}
	h.allEqual = !slices.ContainsFunc(checks, func(c *copyCheck) bool { return c.difference != nil })
	for _, c := range checks {
		h.noteOutcome(c)
	}
	if problems := naming(capture.problems()); h.allEqual && len(problems) > 0 {
		h.events = append(h.events, "outcome: equal, but with a warning: the capture connector")
		h.Logf("all copies are equal, but the status has %s", strings.Join(problems, "; "))
	}
}

func differencesOf(checks []*copyCheck) string {
	var all strings.Builder
	for _, c := range checks {
		fmt.Fprintln(&all, c.difference)
	}
	return all.String()
}

// settle returns an error unless a copy has an outcome.
func (h *history) settle(c *copyCheck, capture status) error {
	if c.difference != nil {
		c.compare()
	}
	if c.difference == nil {
		return nil
	}
	all := append(capture.problems(), c.target.problems(c.table, c.difference)...)
	open := fmt.Errorf("%v: %w; the status has %q", c, c.difference, all)
	c.problems = naming(all)
	if c.table == bystander || len(c.problems) == 0 {
		c.namedSince = time.Time{}
		return open
	}
	if c.namedSince.IsZero() {
		c.namedSince = time.Now()
	}
	if time.Since(c.namedSince) < reportedFor {
		return open
	}
	return nil
}

func (h *history) noteOutcome(c *copyCheck) {
	switch {
	case errors.Is(c.difference, errUnread):
	case c.difference == nil && c.outdated:
		h.viewOutdated = true
	case c.difference == nil && c.table == migrated:
		if problems := naming(c.target.problems(c.table, nil)); len(problems) > 0 {
			h.events = append(h.events, "outcome: equal, but with a warning: "+c.String())
			h.Logf("%v is equal, but the status has %s", c, strings.Join(problems, "; "))
		}
	case c.difference == nil:
	case c.namedSince.IsZero():
		h.events = append(h.events, "outcome: WRONG: "+c.String())
	default:
		h.events = append(h.events, "outcome: reported: "+c.String())
		h.Logf("%v is reported: %s\n%v", c, strings.Join(c.problems, "; "), c.difference)
	}
}
