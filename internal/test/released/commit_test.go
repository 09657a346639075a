package released_test

import (
	"flag"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sys/build"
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
	// The commit of a release cannot contain its own hash, so the next commit adds it to both lists.
	current := strings.TrimPrefix(build.Version, "v")
	commitLine := regexp.MustCompile("(?m)^Commit `([0-9a-f]+)`")
	var listed []testbed.Release
	for _, section := range strings.Split(string(readFile(t, root+"/CHANGELOG.md")), "\n## ")[1:] {
		var release testbed.Release
		release.Version, _, _ = strings.Cut(section, "\n")
		if match := commitLine.FindStringSubmatch(section); match != nil {
			release.Commit = match[1]
		}
		if release.Version != "Unreleased" && release.Version != current {
			listed = slices.Insert(listed, 0, release)
		}
		if release.Version+"-dev" == current {
			t.Errorf("%s is released, so build.Version must have the next number", release.Version)
		}
	}
	if !slices.Equal(listed, testbed.Releases()) {
		t.Errorf("the changelog has the releases %v, and testbed has %v", listed, testbed.Releases())
	}
}
