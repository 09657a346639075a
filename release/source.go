package main

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// A source is the Git checkout that is being released.
type source struct {
	root    string
	commit  string
	time    time.Time // commit time, used as the modification time of every packaged file
	version string
}

// readSource describes the checkout that contains dir. It queries Git itself, because Go
// records no version in a linked worktree.
func readSource(dir string) (source, error) {
	root, err := run(dir, nil, "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return source{}, fmt.Errorf(
			"no Git checkout: a release takes its version from Git, so run this in a clone: %w", err,
		)
	}
	head, err := run(root, nil, "git", "log", "-1", "--no-show-signature", "--format=%H %ct")
	if err != nil {
		return source{}, err
	}
	s := source{root: root}
	var seconds int64
	if _, err := fmt.Sscan(head, &s.commit, &seconds); err != nil {
		return source{}, fmt.Errorf("unexpected output of git log, %q: %w", head, err)
	}
	s.time = time.Unix(seconds, 0).UTC()
	tag, exact, err := latestTag(root, "--points-at")
	if err == nil && !exact {
		tag, _, err = latestTag(root, "--merged")
	}
	if err != nil {
		return source{}, err
	}
	s.version = tag
	if !exact {
		s.version = pseudoVersion(tag, s.time, s.commit)
	}
	changes, err := run(root, nil, "git", "status", "--porcelain")
	if changes != "" {
		s.version += "+dirty"
	}
	return s, err
}

// versionTag matches a semantic version. The groups are "vMAJOR.MINOR.", the patch number and
// the pre-release suffix.
const versionTag = `^(v\d+\.\d+\.)(\d+)(-[0-9A-Za-z.-]+)?$`

// latestTag returns the highest version tag among those that a `git tag` filter option selects for
// HEAD.
func latestTag(root, filter string) (tag string, found bool, err error) {
	tags, err := run(
		root, nil, "git", "-c", "versionsort.suffix=-", "tag", "--list", "--sort=-version:refname", filter, "HEAD",
	)
	valid := regexp.MustCompile(versionTag)
	for _, tag := range strings.Fields(tags) {
		if valid.MatchString(tag) {
			return tag, true, nil
		}
	}
	return "", false, err
}

// pseudoVersion returns the Go pseudo-version of an untagged commit
// (https://go.dev/ref/mod#pseudo-versions). base is the latest earlier tag, or "" if there is none.
func pseudoVersion(base string, at time.Time, commit string) string {
	suffix := at.Format("20060102150405") + "-" + commit[:12]
	m := regexp.MustCompile(versionTag).FindStringSubmatch(base)
	switch {
	case m == nil:
		return "v0.0.0-" + suffix
	case m[3] != "":
		return base + ".0." + suffix
	}
	patch, _ := strconv.Atoi(m[2]) // cannot fail, because the pattern matches only digits
	return fmt.Sprintf("%s%d-0.%s", m[1], patch+1, suffix)
}

// debianVersion converts a version so that dpkg sorts a pre-release before its release.
func debianVersion(version string) string {
	return strings.ReplaceAll(strings.Replace(strings.TrimPrefix(version, "v"), "-", "~", 1), "-", ".")
}
