package main

import (
	"fmt"
	"strings"
	"time"

	"ottla.dev/ottla/internal/sys/build"
)

// A source is the Git checkout that is being released.
type source struct {
	root    string
	commit  string
	time    time.Time // commit time, used as the modification time of every packaged file
	version string
}

// readSource describes the checkout that contains dir. It queries Git itself, because Go
// records no commit in a linked worktree.
func readSource(dir string) (source, error) {
	root, err := run(dir, nil, "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return source{}, fmt.Errorf("no Git checkout: a release takes its commit from Git, so run this in a clone: %w",
			err)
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
	changes, err := run(root, nil, "git", "status", "--porcelain")
	s.version = build.Revision{Commit: s.commit, Time: s.time, Dirty: changes != ""}.Name(build.Version)
	return s, err
}

// debianVersion converts a version so that dpkg sorts a pre-release before its release.
func debianVersion(version string) string {
	return strings.ReplaceAll(strings.Replace(strings.TrimPrefix(version, "v"), "-", "~", 1), "-", ".")
}
