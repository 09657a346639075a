package lint_test

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// mayNameOldReleases lists the files and directories that may name a release before 1.2.0, because they describe
// or write its stored data.
var mayNameOldReleases = []string{
	"internal/kafka/config/properties.txt", // a cluster's stored origin decides ottla.rebalance.load.enable=auto
	"internal/test/",
}

// oldReleases matches the numbers of the releases before 1.2.0. Without a word such as "release" before it, only a
// whole number counts, and not one within an IP address or after the name of another program.
var oldReleases = regexp.MustCompile(`(?i)\b(ottla|releases?) v?(0\.[1-4]|1\.[01])\b|` +
	`\b(of|in|from|before|since|until|to|and|or) (0\.[1-4]|1\.[01])\.0($|[^.\d]|\.($|\D))`)

// Nodes upgrade one at a time only from the previous release, so code needs to know no older one. A reader of stored
// data describes the field that the data may lack, which stays true whichever release has written it.
func TestSourceNamesNoReleaseBefore120(t *testing.T) {
	t.Chdir(root)
	for name, text := range textFiles(t) {
		isSource := path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go") ||
			path.Dir(name) == "internal/kafka/config" && path.Ext(name) == ".txt" || strings.HasPrefix(name, "deploy/")
		isListed := slices.ContainsFunc(mayNameOldReleases, func(p string) bool { return strings.HasPrefix(name, p) })
		if !isSource || isListed {
			continue
		}
		if m := findOldRelease(text); m != "" {
			t.Errorf("%s: %q: delete the code for that release, or describe the stored field", name, m)
		}
	}
}

// findOldRelease returns the first mention of an old release, also if a comment's line ends within it.
func findOldRelease(text string) string {
	if !strings.Contains(text, "0.") && !strings.Contains(text, "1.") { // the patterns would take seconds for all files
		return ""
	}
	return oldReleases.FindString(commentBreak.ReplaceAllString(text, " "))
}

var commentBreak = regexp.MustCompile(`\n\s*(//|#) `)

func TestOldReleasesAreDetected(t *testing.T) {
	for text, isOld := range map[string]bool{
		"a worker of release 1.0.0":      true,
		"Apache Kafka and Ottla 0.4 do":  true,
		"// Release\n\t// 1.0.0 created": true,
		"the commands of 0.4.0 send it":  true,
		"builds before 0.2.0.":           true,
		"a controller of release 1.1":    true,
		"a controller of release 1.2":    false,
		"steps of 0.1 do not drift":      false,
		"a route to 1.0.0.0/8":           false,
		"Apache Iceberg 1.0.0":           false,
	} {
		if got := findOldRelease(text); (got != "") != isOld {
			t.Errorf("%q: found %q", text, got)
		}
	}
}
