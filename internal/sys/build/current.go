package build

import (
	"cmp"
	"runtime/debug"
)

// KafkaRelease is the Apache Kafka release whose protocol and formats Ottla implements.
const KafkaRelease = "4.4"

// The release build sets these variables with the linker's -X flag; they are never modified at run
// time. In other builds they are empty, and Go's build information is used instead.
var releaseVersion, releaseCommit string

// Name returns the version of this binary.
func Name() string {
	version, _ := Current()
	return version
}

// Current returns the version and the commit of this binary. The commit is "unknown" if Go has not recorded it.
func Current() (version, commit string) {
	if releaseVersion != "" {
		return releaseVersion, releaseCommit
	}
	var revision Revision
	if info, ok := debug.ReadBuildInfo(); ok {
		revision = RevisionOf(info)
	}
	return revision.Name(Version), cmp.Or(revision.Commit, "unknown")
}
