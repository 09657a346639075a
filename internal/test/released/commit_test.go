package released_test

import (
	"flag"
	"regexp"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

var regenerate = flag.Bool("regenerate", false, "rewrite test data with the program of a released commit")

// onlyToRegenerate skips a test that rewrites test data, unless -regenerate is set.
func onlyToRegenerate(t *testing.T) {
	t.Helper()
	if !*regenerate {
		t.Skip("rewrites testdata: runs only with -regenerate")
	}
	if !suite.Systems() || !suite.Full() {
		t.Fatal("-regenerate builds a released commit; set OTTLA_TEST_SYSTEMS=1 and OTTLA_TEST_FULL=1")
	}
}

func TestTheChangelogHasTheReleasesThatUpgradesStartFrom(t *testing.T) {
	changelog := readFile(t, root+"/CHANGELOG.md")
	for _, commit := range testbed.Releases() {
		if !regexp.MustCompile(`(?m)^## .*\b` + commit).Match(changelog) {
			t.Errorf("the changelog has no section for the release %s", commit)
		}
	}
}
