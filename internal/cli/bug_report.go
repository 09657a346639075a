package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/bugreport"
	"ottla.dev/ottla/internal/metadata/reportop"
)

const bugReportLong = `Writes one archive with the cluster's health, and with the version, settings,
metrics and profiles of every broker and controller. Prints the name of the file, which by default
is ottla-report-TIME.tar.gz.

The archive has no secrets, records or logs. It does have the names of hosts, topics, groups, users
and connectors.

What cannot be collected, such as from a node that is down, is listed in warnings and in the
archive. The exit code is still 0. Profiles need Alter on the cluster; the rest needs Describe and
DescribeConfigs.`

func newBugReport(h command.Host) *cobra.Command {
	c := new(command.Cluster)
	var cpuTime time.Duration
	cmd := &cobra.Command{
		Use:     "bug-report [FILE]",
		Short:   "Collect the versions, settings, health, metrics and profiles of all nodes",
		Long:    bugReportLong,
		Example: "  ottla bug-report\n  ottla bug-report slow.tar.gz --cpu-profile 30s",
		Args:    command.Arguments(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cpuTime < 0 || cpuTime > reportop.MaxCPUTime {
				return command.UsageErrorf("invalid --cpu-profile %v: expected 0 to %v", cpuTime, reportop.MaxCPUTime)
			}
			path := "ottla-report-" + time.Now().UTC().Format("20060102-150405") + ".tar.gz"
			if len(args) == 1 {
				path = args[0]
			}
			return c.WithAdmin(cmd.Context(), func(ctx context.Context, a *admin.Client) error {
				return writeBugReport(ctx, h, a, path, cpuTime)
			})
		},
	}
	c.AddFlags(cmd)
	cmd.Flags().DurationVar(&cpuTime, "cpu-profile", 5*time.Second, "`time` for which to profile the CPU; 0 for none")
	return cmd
}

// writeBugReport creates the file first, so that a wrong path fails before the nodes do any work.
func writeBugReport(ctx context.Context, h command.Host, a *admin.Client, path string, cpuTime time.Duration) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s already exists; remove it, or name another file", path)
	}
	if err != nil {
		return err
	}
	fmt.Fprintln(h.Err, "inspecting the cluster")
	line := output.NewProgress(h.Err)
	report, err := bugreport.Collect(ctx, a, bugreport.Options{
		Version: describeVersion(),
		CPUTime: cpuTime,
		Progress: func(done, total int, name string) {
			line.Bar(done, total, fmt.Sprintf("%d of %d: %s", done, total, name))
		},
	})
	line.End()
	if err == nil {
		dir, _, _ := strings.Cut(filepath.Base(path), ".")
		err = report.WriteArchive(file, cmp.Or(dir, "ottla-report"))
	}
	if err := errors.Join(err, file.Close()); err != nil {
		_ = os.Remove(path) // it is empty or incomplete
		return err
	}
	for _, what := range report.Missing() {
		h.Warn("not collected: %s", output.Escape(what))
	}
	fmt.Fprintln(h.Out, path)
	return nil
}
