package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/storage/check"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/text/human"
)

const logCheckLong = `Checks log directories, or individual partition directories, of a stopped node. It verifies
every batch, record, index, snapshot and checkpoint, and reports what the next start will do.
The files may come from Ottla or Apache Kafka. A directory that a node is using is rejected.

Nothing is changed without --repair. Each finding has a file, a position, an offset, its
consequence, and one of three grades:

  note         informational; shown for healthy logs only with --all
  recoverable  recovered at the next start, such as a torn write after a crash
  damaged      corruption that a start does not recover from

--repair runs the recovery of the next start, and rebuilds the files that are derived from
the records: indexes, leader epochs and snapshots. It keeps every record that a start would.
--repair --cut also truncates logs at corrupt records, so this replica loses all later
records. That is rarely needed: a running node keeps the intact batches and restores the
others from another replica. After a repair, the logs are checked again.

The exit code is 0 if there are no problems, 3 if the next start recovers from all of them,
4 if anything is corrupt, 1 if the check itself failed, and 2 for a usage error.`

const (
	exitRecoverable = 3
	exitCorrupt     = 4
)

type logCheck struct {
	command.Host
	repair, truncate, all bool
	workers               int
	output                string
	out                   *bufio.Writer
}

func newLogCheck(h command.Host) *cobra.Command {
	c := logCheck{Host: h}
	cmd := &cobra.Command{
		Use:   "check DIR…",
		Short: "Check log directories for corruption, and optionally repair them",
		Long:  logCheckLong,
		Example: `  ottla log check ottla-data
  ottla log check ottla-data/hello-0 ottla-data/hello-1
  ottla log check --repair ottla-data`,
		Args: command.Arguments(1, -1),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case c.output != "text" && c.output != "json":
				return command.UsageErrorf("invalid --output %q: expected text or json", c.output)
			case c.truncate && !c.repair:
				return command.UsageErrorf("--cut discards records and requires --repair")
			case c.workers < 1 || c.workers > 1024:
				return command.UsageErrorf("invalid --threads %d: expected 1 to 1024", c.workers)
			}
			c.out = bufio.NewWriterSize(h.Out, 64<<10)
			err := c.run(cmd.Context(), args)
			if ferr := c.out.Flush(); ferr != nil {
				return ferr
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&c.repair, "repair", false,
		"run log recovery, and rebuild the files that are derived from the records")
	cmd.Flags().BoolVar(&c.truncate, "cut", false,
		"with --repair, truncate logs at corrupt records, discarding all later records")
	cmd.Flags().BoolVarP(&c.all, "all", "a", false, "also list healthy logs")
	cmd.Flags().IntVar(&c.workers, "threads", 2, "number of logs to check in parallel")
	cmd.Flags().StringVarP(&c.output, "output", "o", "text", "output `format`: text, or json (one object per line)")
	return cmd
}

// run checks every path and derives the exit code from the highest severity.
func (c *logCheck) run(ctx context.Context, paths []string) error {
	worst := check.Note
	logs := 0
	for _, path := range paths {
		r, err := c.checkLogDir(ctx, path)
		if err != nil {
			return err
		}
		worst = max(worst, r.Severity())
		logs = logs + len(r.Logs)
	}
	if c.output == "text" && worst == check.Note {
		fmt.Fprintf(c.out, "%s: no problems found\n", human.Count(logs, "log", "logs"))
	}
	switch worst {
	case check.Recoverable:
		return command.ExitError(exitRecoverable, errors.New("found problems that the next start will repair"))
	case check.Corrupt:
		return command.ExitError(exitCorrupt, errors.New("found corruption"))
	}
	return nil
}

// checkLogDir checks one directory, repairs it if --repair is set, and returns the remaining
// problems.
func (c *logCheck) checkLogDir(ctx context.Context, path string) (r *check.LogDir, err error) {
	line := output.NewProgress(c.Err)
	start := time.Now()
	progress := func(done, total int64) {
		line.Show("%s: %v of %v, %d%%, %v", path, output.Bytes(done), output.Bytes(total), done*100/max(total, 1),
			time.Since(start).Round(time.Second))
	}
	k, err := check.New(check.Options{FS: vfs.OS(), Path: path, Workers: c.workers, Progress: progress})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, k.Close()) }()
	r, err = c.scan(ctx, k, path)
	line.Clear()
	if err != nil {
		return nil, err
	}
	if err := c.report(r); err != nil || !c.repair || r.Severity() == check.Note && !r.Journal {
		return r, err
	}
	if err := c.plan(r); err != nil {
		return nil, err
	}
	if err := c.out.Flush(); err != nil { // print the plan before applying it
		return nil, err
	}
	if err := k.Repair(ctx, r, c.truncate); err != nil {
		return nil, err
	}
	r, err = c.scan(ctx, k, path)
	line.Clear()
	if err != nil {
		return nil, err
	}
	if c.output == "text" {
		fmt.Fprintf(c.out, "%s, after the repair:\n", path)
	}
	return r, c.report(r)
}

// scan checks the logs and, for a controller, its quorum state.
func (c *logCheck) scan(ctx context.Context, k *check.Checker, path string) (*check.LogDir, error) {
	r, err := k.Run(ctx)
	if err != nil {
		return r, err
	}
	for _, l := range r.Logs {
		quorum.IgnoreTrimmedEpochs(k.FS, l)
	}
	if filepath.Clean(path) != r.Path || r.Meta.DirectoryID == model.ZeroUUID { // the path is a single partition, or the directory has no ID
		return r, nil
	}
	err = quorum.Check(vfs.NewOverlay(vfs.OS()), path, quorum.Voter{ID: r.Meta.NodeID, DirectoryID: r.Meta.DirectoryID})
	means := "the controller will not start"
	repair := "none: restore a backup, or see ottla storage recover"
	if errors.Is(err, quorum.ErrRepairable) {
		means = "the next start quarantines and rebuilds it"
		repair = "none: start the node"
	}
	if err != nil {
		r.Findings = append(r.Findings, check.Finding{
			Severity: check.Corrupt, File: filepath.Join(r.Path, model.MetadataTopic+"-0"),
			CorruptionError: format.CorruptionError{Pos: -1, Offset: model.NoOffset, What: err.Error(), Means: means},
			Repair:          repair,
		})
	}
	return r, nil
}

// findingRow is a finding of `log check` in the JSON output.
type findingRow struct {
	Is       string `json:"is"`
	File     string `json:"file"`
	Grade    string `json:"grade"`
	Position *int64 `json:"position,omitempty"`
	Offset   *int64 `json:"offset,omitempty"`
	What     string `json:"what"`
	Means    string `json:"means,omitempty"`
	Repair   string `json:"repair,omitempty"`
}

// changeRow is a file change in the JSON output of `log check`. Its Is field is "start" if the
// node's next startup makes the change, and "repair" if --repair does.
type changeRow struct {
	Is      string `json:"is"`
	File    string `json:"file"`
	Grade   string `json:"grade"`
	What    string `json:"what"`
	Bytes   int64  `json:"lost_bytes,omitempty"`
	Records int64  `json:"lost_records,omitempty"`
}

// logRow is a partition's log in the JSON output of `log check`.
type logRow struct {
	Is       string `json:"is"`
	Dir      string `json:"folder"`
	Grade    string `json:"grade"`
	Segments int    `json:"segments"`
	Bytes    int64  `json:"bytes"`
	Batches  int64  `json:"batches"`
	Records  int64  `json:"records"`
	Start    int64  `json:"start_offset"`
	End      int64  `json:"end_offset"`
	Fails    string `json:"start_fails,omitempty"`
	More     int    `json:"more_findings,omitempty"`
}

// logDirRow is a log directory in the JSON output.
type logDirRow struct {
	Is        string       `json:"is"`
	LogDir    string       `json:"folder"`
	Grade     string       `json:"grade"`
	Clean     bool         `json:"closed_in_order"`
	Node      model.NodeID `json:"node_id"`
	Cluster   string       `json:"cluster_id"`
	Directory string       `json:"directory_id"`
	Logs      int          `json:"logs"`
}

// json prints a row as one line of JSON.
func (c *logCheck) json(row any) error {
	line, err := json.Marshal(row)
	if err != nil {
		return fmt.Errorf("BUG: cannot encode a row as JSON: %w", err)
	}
	_, err = c.out.Write(append(line, '\n'))
	return err
}

// report prints what a check found.
func (c *logCheck) report(r *check.LogDir) error {
	if c.output == "json" {
		err := c.json(logDirRow{
			"folder", r.Path, r.Severity().String(), r.Clean, r.Meta.NodeID, r.Meta.ClusterID.String(),
			r.Meta.DirectoryID.String(), len(r.Logs),
		})
		if err != nil {
			return err
		}
	} else {
		how := "unclean shutdown: the next start will run log recovery"
		if r.Clean {
			how = "clean shutdown"
		}
		fmt.Fprintf(c.out, "%s: %s, %s\n", r.Path, human.Count(len(r.Logs), "log", "logs"), how)
	}
	if err := c.printFindings(r.Path, r.Findings, r.Changes); err != nil {
		return err
	}
	for _, l := range r.Logs {
		if l.Severity() == check.Note && !c.all {
			continue
		}
		if err := c.log(l); err != nil {
			return err
		}
	}
	return nil
}

func (c *logCheck) log(l *check.Log) error {
	if c.output == "json" {
		row := logRow{
			"log", l.Dir, l.Severity().String(), l.Segments, l.Bytes, l.Batches, l.Records, int64(l.Start),
			int64(l.End), "", l.More,
		}
		if l.Fails != nil {
			row.Fails = l.Fails.Error()
		}
		if err := c.json(row); err != nil {
			return err
		}
	} else {
		fmt.Fprintf(c.out, "%s: %s, %s in %s, offsets %d to %d after the next start\n", l.Dir, logLabel(l.Severity()),
			human.Count(l.Records, "record", "records"),
			human.Count(int64(l.Segments), "segment", "segments"),
			l.Start,
			l.End)
	}
	if err := c.printFindings(l.Dir, l.Findings, l.Changes); err != nil {
		return err
	}
	if c.output == "json" {
		return nil
	}
	if l.More > 0 {
		fmt.Fprintf(c.out, "  and %d more\n", l.More)
	}
	if l.Fails != nil {
		fmt.Fprintf(c.out, "  the next start cannot open it: %v\n", l.Fails)
	}
	if l.Cut != nil {
		n, bytes := lost(l.Cut)
		fmt.Fprintf(c.out,
			"  --repair --cut truncates the log at offset %d and discards %d bytes, including %s still intact\n",
			l.Cut.End, bytes, human.Count(n, "record", "records"))
	}
	return nil
}

// lost returns the number of records and bytes that a repair discards.
func lost(r *check.Repair) (records, bytes int64) {
	for _, x := range r.Changes {
		records = records + x.Records
		bytes = bytes + x.Bytes
	}
	return records, bytes
}

// logLabel returns the label of a log's severity in the text output.
func logLabel(g check.Severity) string {
	switch g {
	case check.Note:
		return "healthy"
	case check.Recoverable:
		return "recoverable"
	}
	return "DAMAGED"
}

// PrintFindings prints findings and changes. In the text output, file names are relative to dir.
func (c *logCheck) printFindings(dir string, findings []check.Finding, changes []check.Change) error {
	for _, f := range findings {
		if c.output == "json" {
			row := findingRow{
				Is:     "finding",
				File:   f.File,
				Grade:  f.Severity.String(),
				What:   f.What,
				Means:  f.Means,
				Repair: f.Repair,
			}
			if f.Pos >= 0 {
				row.Position = &f.Pos
			}
			if f.Offset >= 0 {
				row.Offset = new(int64(f.Offset))
			}
			if err := c.json(row); err != nil {
				return err
			}
			continue
		}
		fmt.Fprintf(c.out, "  %s %s: %s\n", f.Severity, below(dir, f.File), f.CorruptionError.Error())
		if f.Repair != "" {
			fmt.Fprintf(c.out, "    %s\n", f.Repair)
		}
	}
	return c.changes("start", dir, changes)
}

func (c *logCheck) changes(is, dir string, changes []check.Change) error {
	for _, x := range changes {
		if c.output == "json" {
			if err := c.json(changeRow{is, x.File, x.Severity.String(), x.What, x.Bytes, x.Records}); err != nil {
				return err
			}
			continue
		}
		fmt.Fprintf(c.out, "  %s: %s %s\n", map[string]string{"start": "next start", "repair": "repair"}[is],
			below(dir, x.File), x.What)
	}
	return nil
}

func below(dir, file string) string {
	if name, err := filepath.Rel(dir, file); err == nil && !strings.HasPrefix(name, "..") {
		return name
	}
	return file
}

// plan prints what a repair is about to do.
func (c *logCheck) plan(r *check.LogDir) error {
	for _, l := range r.Logs {
		p := l.Repair
		if c.truncate && l.Cut != nil {
			p = l.Cut
		}
		if p == nil {
			continue
		}
		if c.output == "text" {
			fmt.Fprintf(c.out, "%s, repairing:\n", l.Dir)
		}
		if err := c.changes("repair", l.Dir, p.Changes); err != nil {
			return err
		}
	}
	return nil
}
