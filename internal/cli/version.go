package cli

import (
	"fmt"
	"runtime"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/sys/build"
)

func newVersion(h command.Host) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version and the commit",
		Long: `Prints the version on the first line and commit=HASH on the second. A version with -dev
precedes the release of that number, and one that ends in +dirty was built with uncommitted
changes. The commit is "unknown" if Go did not record it: with "go run", with -buildvcs=false, or
outside a Git clone.`,
		Args: command.Arguments(0, 0),
		Run: func(*cobra.Command, []string) {
			fmt.Fprintln(h.Out, "ottla", describeVersion())
		},
	}
}

// describeVersion returns the two lines of version information that a bug report should include.
// The format of the first line must not change, because scripts parse it.
func describeVersion() string {
	version, commit := build.Current()
	return fmt.Sprintf("%s (Apache Kafka %s, metadata version %s; %s %s/%s)\ncommit=%s",
		version, build.KafkaRelease, feature.MetadataVersionName(feature.MetadataLatest), runtime.Version(),
		runtime.GOOS,
		runtime.GOARCH, commit)
}
