package company_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const mebibyte = 1 << 20

// The test measures these series itself, and adds them to a node's metrics.
const (
	diskSeries    = "disk_bytes"
	journalSeries = "journal_bytes"
)

// A resource is something that a node must not use more and more of.
type resource struct {
	name   string
	series string
	unit   float64
	slack  float64 // in units; see level
}

func resources() []resource {
	return []resource{
		{name: "resident MiB", series: "process_resident_memory_bytes", unit: mebibyte, slack: 16},
		{name: "heap MiB", series: "go_memstats_heap_alloc_bytes", unit: mebibyte, slack: 8},
		{name: "goroutines", series: "go_goroutines", unit: 1, slack: 20},
		{name: "descriptors", series: "process_open_fds", unit: 1, slack: 20},
		// The metadata log and the views' local state are trimmed only at sizes that this load does not reach.
		{name: "disk MiB", series: diskSeries, unit: mebibyte, slack: 8},
		// A node turns its journal on and off by the speed of its disk, so only ottla.log.journal.bytes bounds it.
		{name: "journal MiB", series: journalSeries, unit: mebibyte, slack: 512},
	}
}

// usage holds the samples of a node.
type usage struct {
	node    *node
	samples map[string][]float64 // by series
	cores   float64              // the average since the node's start
}

// watchUsage samples all nodes. The result is valid when the tasks have stopped.
func (s *soak) watchUsage(sampling *tasks) (all []*usage) {
	for _, c := range s.clusters() {
		client := c.scraper()
		for _, n := range c.nodes {
			u := &usage{node: n, samples: map[string][]float64{}}
			all = append(all, u)
			sampling.every(max(s.length/360, 4*time.Second), func() error { return u.sample(s.t.Context(), client) })
		}
	}
	return all
}

func (u *usage) sample(ctx context.Context, client scraper) error {
	metrics, err := scrape(ctx, client, u.node)
	if err != nil {
		return err
	}
	if metrics[diskSeries], metrics[journalSeries], err = diskUse(u.node.dir); err != nil {
		return err
	}
	for _, r := range resources() {
		value, ok := metrics[r.series]
		if !ok {
			return fmt.Errorf("%s has no metric %s", u.node.name, r.series)
		}
		u.samples[r.series] = append(u.samples[r.series], value/r.unit)
	}
	u.cores = metrics["process_cpu_seconds_total"] / time.Since(u.node.Started).Seconds()
	return nil
}

func (s *soak) checkUsage(all []*usage) {
	const minSamples = 9
	for _, u := range all {
		var cells []string
		for _, r := range resources() {
			samples := u.samples[r.series]
			if len(samples) < minSamples {
				s.t.Errorf("%s has only %d samples of %s", u.node.name, len(samples), r.name)
				continue
			}
			early, late, isLevel := level(samples, r.slack)
			cells = append(cells, fmt.Sprintf("%s %.0f to %.0f", r.name, early, late))
			if !isLevel {
				s.t.Errorf("%s: %s rose from %.0f to %.0f: %.0f", u.node.name, r.name, early, late, samples)
			}
		}
		s.figure(u.node.name+", second half", fmt.Sprintf("%s\tcores %.2f", strings.Join(cells, "\t"), u.cores))
	}
}

// A scraper reads metrics as the administrator.
type scraper struct {
	*http.Client
	password string
}

func (c *cluster) scraper() scraper { return scraper{c.httpClient(), c.password("admin")} }

// scrape returns a node's metrics, by their names with labels.
func scrape(ctx context.Context, client scraper, n *node) (map[string]float64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+n.address(httpPort)+"/metrics", nil)
	if err != nil {
		return nil, err
	}
	req.SetBasicAuth("admin", client.password)
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	metrics := map[string]float64{}
	for line := range strings.SplitSeq(string(text), "\n") {
		series, number, _ := strings.Cut(line, " ")
		if value, err := strconv.ParseFloat(number, 64); err == nil {
			metrics[series] = value
		}
	}
	return metrics, err
}

// diskUse returns the sizes of the files below dir: of all except the journal's, and of the journal's.
func diskUse(dir string) (files, journal float64, err error) {
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist): // the node has just deleted it
		case err != nil:
			return err
		case strings.HasPrefix(info.Name(), ".ottla_journal_"), strings.HasPrefix(info.Name(), "ottla-journal-"):
			journal += float64(info.Size())
		default:
			files += float64(info.Size())
		}
		return nil
	})
	return files, journal, err
}
