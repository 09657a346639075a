package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/storage/dump"
	"ottla.dev/ottla/internal/text/human"
)

const dumpLong = `Decodes and prints the files of a log directory: segments, indexes, snapshots, checkpoints,
the journal and the metadata log. Directories are printed recursively. If there are several
logs, empty ones are skipped unless --verify is set.

The files may come from Ottla or Apache Kafka. Nothing is locked or changed, so the node may
be running, but a write in progress then appears truncated.

Each batch of a segment is one line, and --records adds its records. Records of the metadata
log and its snapshots are always shown, decoded. Records of __consumer_offsets and
__transaction_state are decoded too, except with -f hex. With -o json every line is an
object, and secrets in metadata records (SCRAM keys) are not hidden.

Checksums, ordering and structure are always checked. --verify also checks indexes against
their segments and decodes every batch. The exit code is 1 if anything is corrupt.`

func newDump(h command.Host) *cobra.Command {
	var opts dump.Options
	var format string
	cmd := &cobra.Command{
		Use:   "dump FILE|DIR…",
		Short: "Decode Kafka's data files and detect corruption",
		Long:  dumpLong,
		Example: `  ottla dump ottla-data/hello-0/00000000000000000000.log --records
  ottla dump ottla-data/__cluster_metadata-0
  ottla dump --verify ottla-data >/dev/null`,
		Args: command.Arguments(1, -1),
		RunE: func(_ *cobra.Command, args []string) error {
			if !slices.Contains([]string{"text", "hex", "json"}, opts.Encoding) {
				return command.UsageErrorf("invalid --format %q: expected text, hex or json", opts.Encoding)
			}
			if format != "text" && format != "json" {
				return command.UsageErrorf("invalid --output %q: expected text or json", format)
			}
			opts.JSON = format == "json"
			return runDump(h, args, opts)
		},
	}
	cmd.Flags().BoolVarP(&opts.Records, "records", "r", false, "print the records of each batch")
	cmd.Flags().BoolVar(&opts.Metadata, "metadata", false,
		"decode records as cluster metadata, wherever the file is located")
	cmd.Flags().BoolVar(&opts.Verify, "verify", false, "check indexes against their segments, and decode every batch")
	cmd.Flags().StringVarP(
		&opts.Encoding,
		"format", "f",
		"text", "`format` of keys and values: text, hex, or json (prints valid JSON unquoted)",
	)
	cmd.Flags().StringVarP(&format, "output", "o", "text", "output `format`: text, or json (one object per line)")
	return cmd
}

// runDump prints the files. Its summary goes to stderr, because stdout is often discarded.
func runDump(h command.Host, paths []string, opts dump.Options) error {
	result, err := dump.Files(h.Out, paths, opts)
	if err != nil {
		return err
	}
	if n := len(result.Corrupt); n > 0 {
		const maxListed = 5
		names := strings.Join(result.Corrupt[:min(n, maxListed)], ", ")
		if n > maxListed {
			names += ", …"
		}
		return fmt.Errorf("corruption found in %d of %s: %s", n, human.Count(result.Files, "file", "files"), names)
	}
	if result.Skipped > 0 {
		fmt.Fprintf(h.Err, "skipped %s\n", human.Count(result.Skipped, "empty log", "empty logs"))
	}
	if opts.Verify {
		fmt.Fprintf(h.Err, "no corruption found in %s\n", human.Count(result.Files, "file", "files"))
	}
	return nil
}
