// Package bugreport collects what a developer needs to diagnose a cluster: the versions, settings, health, metrics and
// profiles of all nodes. A report is needed most when the cluster is partly down, so a part that cannot be read is
// listed as missing, and the other parts are still collected.
//
// A report is meant to be passed on. It has no records, and redact.go keeps secrets out of it. It does have the names
// of hosts, topics, groups, users and connectors.
//
// To run the main tests of this package:
//
//	go test ./internal/client/bugreport ./internal/test/commands -run 'Redact|BugReport'
package bugreport

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"ottla.dev/ottla/internal/client/admin"
)

// parallelTasks limits how many nodes send their data at a time.
const parallelTasks = 16

// Options configures Collect.
type Options struct {
	Version string        // of the program that collects
	CPUTime time.Duration // the length of the CPU profiles; 0 for none
	// Progress is called, never concurrently, when a node or a part of the cluster is done.
	Progress func(done, total int, name string)
}

// A Report is a set of files.
type Report struct {
	taken time.Time

	mu      sync.Mutex
	files   map[string][]byte
	missing []string
}

type collector struct {
	*Report
	Options
	admin   *admin.Client
	cluster *admin.Cluster
}

type task struct {
	name string
	run  func(context.Context)
}

// Collect fails only if no broker responds, or if ctx ends.
func Collect(ctx context.Context, a *admin.Client, opts Options) (*Report, error) {
	c := &collector{Report: &Report{taken: time.Now(), files: map[string][]byte{}}, Options: opts, admin: a}
	tasks := []task{{"topics", c.collectTopics}, {"connectors", c.collectConnectors}}
	var err error
	if c.cluster, err = a.InspectCluster(ctx); err == nil {
		tasks = append(tasks, task{"health", c.collectHealth})
	} else {
		c.miss("health and partitions", a.Annotate(err))
		if c.cluster, err = a.DescribeNodes(ctx); err != nil {
			return nil, err
		}
	}
	hideCausesOfJobs(c.cluster.Nodes)
	c.addJSON("cluster/status.json", c.cluster.Status())
	c.addJSON("cluster/components.json", c.cluster.PartList())
	c.runAll(ctx, append(tasks, c.nodeTasks()...))
	slices.Sort(c.missing)
	c.files["summary.txt"] = c.summary()
	return c.Report, ctx.Err()
}

func (c *collector) runAll(ctx context.Context, tasks []task) {
	slots := make(chan struct{}, parallelTasks)
	finished := make(chan string)
	for _, t := range tasks {
		go func() {
			slots <- struct{}{}
			t.run(ctx)
			<-slots
			finished <- t.name
		}()
	}
	for done := range tasks {
		c.Progress(done+1, len(tasks), <-finished)
	}
}

func (c *collector) summary() []byte {
	var text strings.Builder
	fmt.Fprintf(&text, "Collected at %s by ottla %s\n\n", c.taken.UTC().Format(time.RFC3339), c.Version)
	text.WriteString("Secrets, records, logs and the error messages of connectors and views are left out.\n" +
		"Open a profile with: go tool pprof FILE\n")
	if len(c.missing) > 0 {
		fmt.Fprintf(&text, "\nNot collected:\n%s\n", strings.Join(c.missing, "\n"))
	}
	return []byte(text.String())
}

// add stores a file as it is. The caller has removed its secrets.
func (r *Report) add(name string, content []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.files[name] = content
}

// addJSON stores a value, and redacts each string in it.
func (r *Report) addJSON(name string, value any) {
	var tree any
	text, err := json.Marshal(value)
	if err == nil {
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.UseNumber() // an offset does not fit into a float64
		err = decoder.Decode(&tree)
	}
	if err == nil {
		text, err = json.MarshalIndent(redactTree(tree), "", " ")
	}
	if err != nil {
		r.miss(name, err)
		return
	}
	r.add(name, append(text, '\n'))
}

// miss notes something that the report lacks, unless cause is nil.
func (r *Report) miss(what string, cause error) {
	if cause == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.missing = append(r.missing, what+": "+redactText(strings.ReplaceAll(cause.Error(), "\n", "; ")))
}

// Missing lists what could not be collected, each with its cause.
func (r *Report) Missing() []string { return r.missing }

// WriteArchive writes the files as a gzipped tar archive, in the directory dir.
func (r *Report) WriteArchive(w io.Writer, dir string) error {
	zipped := gzip.NewWriter(w)
	archive := tar.NewWriter(zipped)
	for _, name := range slices.Sorted(maps.Keys(r.files)) {
		header := tar.Header{Name: dir + "/" + name, Mode: 0o600, Size: int64(len(r.files[name])), ModTime: r.taken}
		if err := archive.WriteHeader(&header); err != nil {
			return err
		}
		if _, err := archive.Write(r.files[name]); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), zipped.Close())
}
