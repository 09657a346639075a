package cli

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/kafka/feature"
)

// kafkaRelease is the Apache Kafka release whose protocol and formats Ottla implements.
const kafkaRelease = "4.4"

// The release build sets these variables with the linker's -X flag; they are never modified at run
// time. In other builds they are empty, and Go's build information is used instead.
var releaseVersion, releaseCommit string

// pseudoVersion matches the end of a Go pseudo-version and captures its abbreviated commit.
const pseudoVersion = `[-.]\d{14}-([0-9a-f]{12})(?:\+dirty)?$`

func newVersion(h Host) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version and the commit",
		Long: `Prints the version on the first line and commit=HASH on the second. A version that ends in
+dirty was built with uncommitted changes. The version is "dev" and the commit "unknown" if Go
recorded neither: with "go run", with -buildvcs=false, or outside a Git clone.`,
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

// version returns the version of this binary: a tag, a pseudo-version, or "dev".
func version() string {
	version, _ := buildVersion()
	return version
}

func buildVersion() (version, commit string) {
	if releaseVersion != "" {
		return releaseVersion, releaseCommit
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown", "unknown"
	}
	return versionOf(info)
}

// versionOf returns the version and the commit that Go recorded in a binary.
func versionOf(info *debug.BuildInfo) (version, commit string) {
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			commit = s.Value
		}
	}
	version = strings.TrimPrefix(info.Main.Version, "(devel)")
	if version == "" && len(commit) >= 12 {
		version = "dev-" + commit[:12]
	}
	if commit == "" { // a module download has no repository, but a pseudo-version names its commit
		if m := regexp.MustCompile(pseudoVersion).FindStringSubmatch(version); m != nil {
			commit = m[1]
		}
	}
	return cmp.Or(version, "dev"), cmp.Or(commit, "unknown")
}
