package cli

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/sys/build"
)

// kafkaRelease is the Apache Kafka release whose protocol and formats Ottla implements.
const kafkaRelease = "4.4"

// The release build sets these variables with the linker's -X flag; they are never modified at run
// time. In other builds they are empty, and Go's build information is used instead.
var releaseVersion, releaseCommit string

func newVersion(h Host) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version and the commit",
		Long: `Prints the version on the first line and commit=HASH on the second. A version with -dev
precedes the release of that number, and one that ends in +dirty was built with uncommitted
changes. The commit is "unknown" if Go did not record it: with "go run", with -buildvcs=false, or
outside a Git clone.`,
		Args: arguments(0, 0),
		Run: func(*cobra.Command, []string) {
			fmt.Fprintln(h.Out, "ottla", describeVersion())
		},
	}
}

// describeVersion returns the two lines of version information that a bug report should include.
// The format of the first line must not change, because scripts parse it.
func describeVersion() string {
	version, commit := buildVersion()
	return fmt.Sprintf("%s (Apache Kafka %s, metadata version %s; %s %s/%s)\ncommit=%s",
		version, kafkaRelease, feature.MetadataVersionName(feature.MetadataLatest), runtime.Version(), runtime.GOOS,
		runtime.GOARCH, commit)
}

// version returns the version of this binary.
func version() string {
	version, _ := buildVersion()
	return version
}

func buildVersion() (version, commit string) {
	if releaseVersion != "" {
		return releaseVersion, releaseCommit
	}
	var revision build.Revision
	if info, ok := debug.ReadBuildInfo(); ok {
		revision = build.RevisionOf(info)
	}
	return revision.Name(build.Version), cmp.Or(revision.Commit, "unknown")
}
