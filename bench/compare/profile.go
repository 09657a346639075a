package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/load"
)

// profileSocket is the name of the Unix socket on which a profiled node serves pprof, in the
// directory of its properties file.
const profileSocket = "pprof"

// profiledOttla runs the ottla command inside this program with pprof enabled, because the ottla
// binary has no profiler.
func profiledOttla() int {
	if os.Args[1] == "serve" {
		socket, err := net.Listen("unix", filepath.Join(filepath.Dir(os.Args[2]), profileSocket))
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		runtime.SetMutexProfileFraction(1)
		mux := http.NewServeMux()
		mux.HandleFunc("/cpu", pprof.Profile)
		mux.HandleFunc("/trace", pprof.Trace)
		mux.Handle("/mutex", pprof.Handler("mutex"))
		server := http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
		go func() { _ = server.Serve(socket) }() // runs until the process exits
	}
	return cli.Run(command.Host{Program: os.Args[0], Args: os.Args[1:], In: os.Stdin, Out: os.Stdout, Err: os.Stderr})
}

// categories classify CPU samples: a sample belongs to the first category that matches one of its
// frames. Kernel time is attributed to the calling code.
var categories = []struct {
	name  string
	frame *regexp.Regexp
}{
	{"collector", regexp.MustCompile(`^runtime\.(gcBgMarkWorker|mallocgc|bgsweep|bgscavenge)`)},
	{"scheduler", regexp.MustCompile(`^runtime\.(mcall|schedule|wakep|newproc|sysmon|mstart|newstack)`)},
	{"file to socket", regexp.MustCompile(`\.sendSocket$`)},
	{"socket in", regexp.MustCompile(`\.readSocket$|^net\.\(\*conn\)\.Read$`)},
	{"socket out", regexp.MustCompile(`\.writeSocket$|^net\.\(\*conn\)\.Write$`)},
	{"files", regexp.MustCompile(`/internal/sys/vfs\.|^os\.`)},
	{"TLS", regexp.MustCompile(`^crypto/`)},
	{"CRC, codecs", regexp.MustCompile(`/internal/kafka/batch\.|klauspost|pierrec`)},
	{"other", regexp.MustCompile(``)},
}

// profiles holds the rows of the CPU and contention tables, in Markdown.
type profiles struct{ cpu, waits strings.Builder }

// profile runs a workload on Ottla only, and adds its CPU and contention breakdown to the tables.
// The raw profiles are kept in the user's cache directory for `go tool pprof`.
func (b *bench) profile(ctx context.Context, s scenario) (err error) {
	if b.rig.Ottla, err = os.Executable(); err != nil {
		return err
	}
	dir, err := profileDir(s.name)
	if err != nil {
		return err
	}
	// Avoid a round request rate, which would stay in phase with the kernel's timer tick and make
	// the profile's samples miss the broker's work.
	offbeat := s.workload(topic)
	offbeat.Rate *= 1.013
	s.set = func(l *load.Load) { *l = offbeat }
	fmt.Fprintf(os.Stderr, "%s: writing profiles to %s\n", s.title, dir)
	return b.with(ctx, s, []string{rig.Ottla}, func(sides []*side) error {
		d := sides[0]
		if _, err := d.run(ctx, s, topic, 0, max(b.runWarmup, time.Second)); err != nil {
			return err
		}
		calls := d.calls()
		r, err := d.runProfiled(ctx, s, b.time, dir, "cpu", "mutex")
		if err != nil {
			return err
		}
		err = b.profiles.addCPU(ctx, s.title, dir, r, d.calls()-calls)
		if err == nil && s.partitions >= 1000 { // in a separate run, because tracing slows the broker
			if _, err = d.runProfiled(ctx, s, time.Second, dir, "trace"); err == nil {
				err = b.profiles.addWaits(ctx, s.title, dir, r)
			}
		}
		if err != nil {
			return err
		}
		return b.profilePage()
	})
}

// calls returns the number of read and write system calls that the process under test has made, or
// 0 if the platform does not report it. sendfile counts as both, and splice as neither.
func (d *side) calls() uint64 {
	p, err := procfs.NewProc(d.server.PID())
	if err != nil {
		return 0
	}
	counts, _ := p.IO()
	return counts.SyscR + counts.SyscW
}

// runProfiled runs a workload and saves one profile of each kind in dir, named after the kind.
func (d *side) runProfiled(
	ctx context.Context, s scenario, span time.Duration, dir string, kinds ...string,
) (*load.Result, error) {
	var all errgroup.Group
	for _, kind := range kinds {
		all.Go(func() error { return saveProfile(d.server, kind, span, dir) })
	}
	r, err := d.run(ctx, s, topic, 0, span)
	return r, errors.Join(err, all.Wait())
}

// saveProfile profiles a node of profiledOttla for the given time, and writes the file dir/kind.
func saveProfile(node *rig.Broker, kind string, span time.Duration, dir string) error {
	client := http.Client{
		Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(node.Dir, profileSocket))
		}},
	}
	defer client.CloseIdleConnections()
	resp, err := client.Get(fmt.Sprintf("http://ottla/%s?seconds=%.0f", kind, span.Seconds()))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	return errors.Join(err, os.WriteFile(filepath.Join(dir, kind), data, 0o644))
}

// profileDir returns the directory for the raw profiles of a workload.
func profileDir(name string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, "ottla-profiles", name)
	return dir, os.MkdirAll(dir, 0o755)
}

func (p *profiles) addCPU(ctx context.Context, title, dir string, r *load.Result, calls uint64) error {
	times, total, err := sumSamples(ctx, filepath.Join(dir, "cpu"), func(frames []string) string {
		for _, u := range categories {
			if slices.ContainsFunc(frames, u.frame.MatchString) {
				return u.name
			}
		}
		return ""
	})
	fmt.Fprintf(&p.cpu, "| %s | %s | %s | %s |", title, short(r.Brokers.PerRequest), short(r.Brokers.PerGB),
		short(float64(calls)/float64(r.Requests)))
	for _, u := range categories {
		fmt.Fprintf(&p.cpu, " %.0f |", 100*times[u.name]/total)
	}
	p.cpu.WriteString("\n")
	return err
}

func (p *profiles) addWaits(ctx context.Context, title, dir string, r *load.Result) error {
	sched, err := exec.CommandContext(ctx, "go", "tool", "trace", "-pprof=sched", filepath.Join(dir, "trace")).Output()
	if err := errors.Join(err, os.WriteFile(filepath.Join(dir, "sched"), sched, 0o644)); err != nil {
		return fmt.Errorf("extracting the scheduler profile: %w", err)
	}
	locks, _, err := sumSamples(ctx, filepath.Join(dir, "mutex"), innermostOwnFrame)
	if err != nil {
		return err
	}
	ready, total, err := sumSamples(ctx, filepath.Join(dir, "sched"), innermostOwnFrame)
	fmt.Fprintf(&p.waits, "| %s | %s | %s |\n", title, largest(locks, r.Brokers.CPU), largest(ready, total))
	return err
}

// innermostOwnFrame returns the innermost stack frame that is in Ottla's code.
func innermostOwnFrame(frames []string) string {
	for _, f := range frames {
		if name, ok := strings.CutPrefix(f, "ottla.dev/ottla/internal/"); ok {
			return "`" + name + "`"
		}
	}
	return "Go's runtime"
}

// largest formats the four largest times as percentages of whole.
func largest(times map[string]float64, whole float64) string {
	all := slices.SortedFunc(maps.Keys(times), func(a, b string) int { return cmp.Compare(times[b], times[a]) })
	all = all[:min(len(all), 4)]
	for i, name := range all {
		all[i] = fmt.Sprintf("%.2f %% %s", 100*times[name]/whole, name)
	}
	return cmp.Or(strings.Join(all, "<br>"), "–")
}

// sumSamples sums a profile's samples, in seconds, grouped by key. key receives a sample's frames,
// innermost first. The function parses the output of `go tool pprof -traces`:
//
//	-----------+------------------
//	      10ms   runtime.futex
//	             runtime.notesleep (inline)
func sumSamples(
	ctx context.Context, file string, key func(frames []string) string,
) (times map[string]float64, total float64, err error) {
	text, err := exec.CommandContext(ctx, "go", "tool", "pprof", "-traces", "-unit=ns", "-symbolize=none", file).
		Output()
	if err != nil {
		return nil, 0, fmt.Errorf("go tool pprof %s: %w", file, err)
	}
	times = map[string]float64{}
	for _, sample := range regexp.MustCompile(`(?m)^-+\+-+$`).Split(string(text), -1)[1:] {
		words := strings.Fields(sample)
		if len(words) == 0 {
			continue
		}
		took, err := time.ParseDuration(words[0])
		if err != nil {
			return nil, 0, fmt.Errorf("parsing a sample in %s: %w", file, err)
		}
		times[key(words[1:])] += took.Seconds()
		total += took.Seconds()
	}
	return times, total, nil
}

// profilePage writes the profile tables with the results so far.
func (b *bench) profilePage() error {
	head := "| workload | CPU, µs per request | CPU, s per GB | reads and writes per request |"
	for _, u := range categories {
		head += " " + u.name + " |"
	}
	page := fmt.Sprintf(`# CPU profiles

%s

## Where the CPU goes

The columns from "collector" on are percentages of broker CPU time, with kernel time attributed to the calling code. Reads and writes are system
calls; sendfile counts as two, and splice as none. In end-to-end workloads, a request is one produced batch with all its fetches. The figures
include the profiler's overhead.

%s
|%s
%s
## Contention

Mutex: time spent waiting for a lock, by the function that held it, as a percentage of broker CPU time. Scheduler: time that goroutines were
runnable but not running, by the function that woke them, as a percentage of all such time.

| workload | mutex | scheduler |
|---|---|---|
%s`, b.origin(), head, strings.Repeat("---|", 4+len(categories)), &b.profiles.cpu, &b.profiles.waits)
	if b.out == "" {
		fmt.Println(page)
		return nil
	}
	return b.file("profiles.md", []byte(page))
}
