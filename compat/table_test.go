package compat_test

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// The client table in docs/users/clients.md is generated from the test results. Each test records
// the features that worked with a library, and at the end the results are compared with the page,
// for the tests that ran. With -rewrite the page is updated instead.

var rewrite = flag.Bool("rewrite", false,
	"write what the clients could do into docs/users/clients.md; read the difference before you commit it")

// A feature is a client capability, shown as one column of the client table in
// docs/users/clients.md.
type feature string

const (
	records      feature = "records"
	idempotence  feature = "idempotent"
	transactions feature = "transactions"
	committed    feature = "read committed"
	groups       feature = "groups"
	static       feature = "static members"
	seek         feature = "seek"
	admin        feature = "admin"
	refusals     feature = "errors"
)

var features = []feature{records, idempotence, transactions, committed, groups, static, seek, admin, refusals}

// outcomes holds the results of this test run as cells of the client table, by library and feature.
type outcomes struct {
	mu    sync.Mutex
	cells map[string]map[feature]string
}

func (l library) row() string { return l.name + " " + l.version }

// can records that a library supports a feature. how is "yes" or, for groups, the list of
// protocols.
func (l library) can(f feature, how string) {
	run.seen.mu.Lock()
	defer run.seen.mu.Unlock()
	if run.seen.cells == nil {
		run.seen.cells = map[string]map[feature]string{}
	}
	if run.seen.cells[l.row()] == nil {
		run.seen.cells[l.row()] = map[feature]string{}
	}
	run.seen.cells[l.row()][f] = how
}

// try tests a feature and records the outcome. A feature listed as failing must fail, so that a fix
// in a newer version is noticed.
func (l library) try(t *testing.T, f feature, show func() string) {
	t.Helper()
	if slices.Contains(l.lacks, f) {
		l.can(f, "none")
		return
	}
	differs := show()
	switch why := l.fails[f]; {
	case differs == "" && why == "":
		l.can(f, "yes")
	case differs != "" && why != "":
		l.can(f, "no")
	case why != "":
		t.Errorf("%s works with %s, of which it is said: %s", f, l.row(), why)
	default:
		t.Errorf("%s: %s", f, differs)
	}
}

const (
	clientsPage = "../docs/users/clients.md"
	tableBegins = "<!-- written by the tests: ./test, ./test clients -->\n"
	tableEnds   = "<!-- end of what the tests write -->\n"
)

// checkTable compares the client table in docs/users/clients.md with the results of this test run,
// or updates it.
func checkTable() error {
	if len(run.seen.cells) == 0 {
		return nil
	}
	const file = clientsPage
	page, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	before, rest, begins := strings.Cut(string(page), tableBegins)
	was, after, ends := strings.Cut(rest, tableEnds)
	if !begins || !ends {
		return fmt.Errorf("%s has no lines %q and %q with a table in between", file, tableBegins, tableEnds)
	}
	now := renderTable(parseTable(was))
	if now == was {
		return nil
	}
	if !*rewrite {
		return fmt.Errorf("%s does not say what the clients could do; go test with -args -rewrite writes it:\n%s",
			file, difference(now, was))
	}
	return os.WriteFile(file, []byte(before+tableBegins+now+tableEnds+after), 0o644)
}

var mark = regexp.MustCompile(` <sup>\d+</sup>`)

// parseTable parses the cells of a table, without their footnote marks.
func parseTable(text string) map[string]map[feature]string {
	cells := map[string]map[feature]string{}
	for line := range strings.Lines(text) {
		f := strings.Split(strings.TrimSpace(line), " | ")
		if len(f) != len(features)+3 {
			continue
		}
		row := strings.TrimPrefix(f[0], "| ") + " " + f[1]
		cells[row] = map[feature]string{}
		for i, name := range features {
			cells[row][name] = mark.ReplaceAllString(strings.TrimSuffix(f[i+3], " |"), "")
		}
	}
	return cells
}

// renderTable renders the client table from the given cells, overridden by the results of this test
// run.
func renderTable(cells map[string]map[feature]string) string {
	var b strings.Builder
	b.WriteString("| client | version | language |")
	for _, f := range features {
		fmt.Fprintf(&b, " %s |", f)
	}
	b.WriteString("\n|" + strings.Repeat("---|", len(features)+3) + "\n")
	var notes []string
	for _, l := range libraries() {
		fmt.Fprintf(&b, "| %s | %s | %s |", l.name, l.version, l.language)
		for _, f := range features {
			cell, ok := run.seen.cells[l.row()][f]
			if !ok {
				cell = cells[l.row()][f]
			}
			if cell == "" {
				cell = "–"
			}
			if note := l.notes[f] + l.fails[f]; note != "" {
				i := slices.Index(notes, note)
				if i < 0 {
					i = len(notes)
					notes = append(notes, note)
				}
				cell += fmt.Sprintf(" <sup>%d</sup>", i+1)
			}
			fmt.Fprintf(&b, " %s |", cell)
		}
		b.WriteString("\n")
	}
	b.WriteString("\n")
	for i, note := range notes {
		fmt.Fprintf(&b, "%d. %s\n", i+1, note)
	}
	return b.String()
}
