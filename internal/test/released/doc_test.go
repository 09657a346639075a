// Package released_test checks the compatibility guarantees in docs/users/compatibility.md. It has
// only tests.
//
// surface_test.go compares the names that users depend on with testdata/surface.txt, and
// removals_test.go compares that list with the latest release's. The names are collected from the
// product itself: the type information of the public packages, the command tree, the property
// tables, the built-in plugins, the output of real commands and the HTTP responses of running nodes,
// workers and registries. No line of the list contains an internal Go name.
//
// The other tests open data that a released program wrote, and continue to work with it. A file named
// X_write_test.go builds that program from the git history and regenerates the data of X_test.go.
//
//	format_test.go           disk format 1
//	journal_test.go          disk format 2, with a journal to replay
//	format_services_test.go  the topics of Connect and the schema registry
//	sources_test.go          the offsets of database sources; sources_live_test.go uses real servers
//	state_test.go            stream state and materialized views
//	sql_test.go              queries and their results
package released_test

import (
	"bytes"
	"fmt"
	"os/exec"
	"testing"
)

// root is the module's root directory, relative to this package.
const root = "../../.."

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// output runs a program in dir and returns its standard output.
func output(dir, name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...)
	var stderr bytes.Buffer
	cmd.Dir = dir
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%v: %w\n%s", cmd.Args, err, &stderr)
	}
	return string(out), nil
}

// difference returns the elements of a that are not in b.
func difference(a, b []string) (only []string) {
	inB := make(map[string]bool, len(b))
	for _, s := range b {
		inB[s] = true
	}
	for _, s := range a {
		if !inB[s] {
			only = append(only, s)
		}
	}
	return only
}
