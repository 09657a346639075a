// Package build has the version of Ottla, and names a build of it. The version is in the source because a copy of
// the repository may lack the tags, and because Go records nothing with go run or -buildvcs=false.
// `ottla version` and the program in release both use this package, so they agree on the name of a commit.
package build

import (
	"regexp"
	"runtime/debug"
	"strings"
	"time"
)

// Version is the version of this source tree. Only the commit of a release has a plain number. All other commits have
// the number of the next release, followed by -dev. See docs/internals/releasing.md.
const Version = "v1.3.0-dev"

const (
	modulePath  = "ottla.dev/ottla"
	timeLayout  = "20060102150405"
	shortCommit = 12
	// pseudoVersion matches the end of a Go pseudo-version, and captures its time and its abbreviated commit.
	pseudoVersion = `[-.](\d{14})-([0-9a-f]{12})$`
)

// A Revision is the state of the repository that was built. It is zero if that is unknown.
type Revision struct {
	Commit string
	Time   time.Time
	// Dirty means that the work tree had uncommitted changes.
	Dirty bool
}

// Name returns the full version of a build, given the Version in its source. Many commits share a development version,
// so that gets the commit's time, by which package managers then sort the builds, and its hash.
func (r Revision) Name(version string) string {
	if strings.HasSuffix(version, "-dev") && len(r.Commit) >= shortCommit {
		version += "." + r.Time.UTC().Format(timeLayout) + "-" + r.Commit[:shortCommit]
	}
	if r.Dirty {
		version += "+dirty"
	}
	return version
}

// RevisionOf returns the revision of Ottla that Go has recorded in a binary.
func RevisionOf(info *debug.BuildInfo) Revision {
	// In a user's program with its own connectors, the vcs settings describe the user's repository.
	for _, dependency := range info.Deps {
		if dependency.Path == modulePath {
			return downloaded(dependency)
		}
	}
	r := downloaded(&info.Main)
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			r.Commit = s.Value
		case "vcs.time":
			r.Time, _ = time.Parse(time.RFC3339, s.Value) // the go command wrote it
		case "vcs.modified":
			r.Dirty = s.Value == "true"
		}
	}
	return r
}

// downloaded returns the revision in a module's pseudo-version. A module download has no repository to ask.
func downloaded(module *debug.Module) Revision {
	if module.Replace != nil {
		module = module.Replace
	}
	match := regexp.MustCompile(pseudoVersion).FindStringSubmatch(module.Version)
	if match == nil {
		return Revision{}
	}
	at, _ := time.Parse(timeLayout, match[1]) // the go command has validated it
	return Revision{Commit: match[2], Time: at}
}
