package released_test

import (
	"flag"
	"regexp"
	"slices"
	"strings"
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

func TestTheDocsListTheReleasedCommits(t *testing.T) {
	page := string(readFile(t, root+"/docs/users/compatibility.md"))
	_, sentence, _ := strings.Cut(page, "The released commits are ")
	sentence, _, _ = strings.Cut(sentence, ".")
	listed := regexp.MustCompile(`[0-9a-f]{7,}`).FindAllString(sentence, -1)
	if !slices.Equal(listed, testbed.Releases()) {
		t.Errorf("the page lists %v, and the upgrade tests start from %v", listed, testbed.Releases())
	}
}
