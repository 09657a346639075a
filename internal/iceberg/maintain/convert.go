package maintain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// ErrForeignFile means that a table has a data file that maintenance leaves alone.
var ErrForeignFile = errors.New("a file was imported, or has a format or deletes that the sink cannot rewrite")

// A Conversion changes a table's schema in a way that needs new data files. One commit replaces both, so that no
// reader sees one without the other.
type Conversion struct {
	Options
	// Schema is the new schema. A column with another type must have a new field ID.
	Schema iceberg.Schema
	// From returns the schema with which to read a data file, or nil to leave the file as it is.
	From func(path string) *iceberg.Schema
	// Convert returns a row of that schema as one of Schema.
	Convert func(row datafile.Row, from *iceberg.Schema) (datafile.Row, error)
	// Progress is called before each data file, with numbers of rows.
	Progress func(done, total int64)
	// Properties are set in the same commit.
	Properties map[string]string

	// converted has the new files by the paths of a data file and its deletes. After a conflict, only the files
	// that have changed are read, so the conversion catches up with other writers.
	converted map[string][]iceberg.DataFile
}

// Commit makes one attempt. It may be repeated for a later version of the table that has the same schema. The files
// that no attempt commits are left to the orphan sweep.
func (c *Conversion) Commit(ctx context.Context, table *iceberg.Table) (*iceberg.Table, error) {
	// Even a table without files gets a snapshot, which conflicts with a commit that is under way.
	change := iceberg.Change{Branch: c.Branch, Operation: iceberg.OpReplace, Properties: c.Properties}
	if !c.Schema.SameAs(table.Metadata.Schema()) {
		change.Schema = &c.Schema
	}
	head := table.Metadata.Base(cmp.Or(c.Branch, iceberg.MainBranch))
	if head == nil {
		return iceberg.Commit(ctx, c.Catalog, table, change)
	}
	tasks, err := table.Plan(ctx, head)
	if err != nil {
		return nil, err
	}
	chosen := slices.DeleteFunc(slices.Clone(tasks), func(t iceberg.ScanTask) bool {
		return c.From(t.File.Path) == nil
	})
	if change.Add, err = c.convertAll(ctx, table, chosen); err != nil {
		return nil, err
	}
	change.Summary = inheritedSummary(head)
	if len(chosen) < len(tasks) { // the other files may need the same delete files
		for _, task := range chosen {
			change.Remove = append(change.Remove, task.Entry)
		}
		return iceberg.Commit(ctx, c.Catalog, table, change)
	}
	for entry, err := range table.LiveFiles(ctx, head) {
		if err != nil {
			return nil, err
		}
		change.Remove = append(change.Remove, entry.WithoutStatistics())
	}
	change.Summary[iceberg.SummaryRows] = strconv.FormatInt(countRows(change.Add), 10)
	return iceberg.Commit(ctx, c.Catalog, table, change)
}

func countRows(files []iceberg.DataFile) (rows int64) {
	for _, file := range files {
		rows += file.RecordCount
	}
	return rows
}

func (c *Conversion) convertAll(
	ctx context.Context, table *iceberg.Table, tasks []iceberg.ScanTask,
) (files []iceberg.DataFile, _ error) {
	var done, total int64
	for _, task := range tasks {
		total += task.File.RecordCount
	}
	if c.converted == nil {
		c.converted = map[string][]iceberg.DataFile{}
	}
	for _, task := range tasks {
		c.Progress(done, total)
		done += task.File.RecordCount
		key := strings.Join(append(sortedPaths(task.Deletes), task.File.Path), "\n")
		if _, found := c.converted[key]; !found {
			added, err := c.convertFile(ctx, table, task)
			if err != nil {
				return nil, err
			}
			c.converted[key] = added
		}
		files = append(files, c.converted[key]...)
	}
	return files, nil
}

func (c *Conversion) convertFile(
	ctx context.Context, table *iceberg.Table, task iceberg.ScanTask,
) ([]iceberg.DataFile, error) {
	if p := (policy{metadata: table.Metadata}); !p.canCopy(task) {
		return nil, fmt.Errorf("%w: %s", ErrForeignFile, task.File.Path)
	}
	r := &rewrite{
		table:       table,
		tempDir:     cmp.Or(c.TempDir, os.TempDir()),
		targetBytes: targetBytes(table.Metadata),
		properties:  map[string]string{},
		conversion:  c,
	}
	maps.Copy(r.properties, table.Metadata.Properties)
	maps.Copy(r.properties, c.WriteProperties)
	if err := r.rewriteData(ctx, []iceberg.ScanTask{task}); err != nil {
		r.discard(ctx)
		return nil, err
	}
	return r.added, nil
}
