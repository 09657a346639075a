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
	"ottla.dev/ottla/internal/load"
)

// profileSocket is where a profiled node gives Go's profiles, beside its properties.
const profileSocket = "pprof"

// profiledOttla is this program in the place of Ottla's, which has no profiler in it.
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
		go func() { _ = server.Serve(socket) }() // ends with the process
	}
	return cli.Run(cli.Host{Program: os.Args[0], Args: os.Args[1:], In: os.Stdin, Out: os.Stdout, Err: os.Stderr})
}

// uses are what CPU time is told apart by: a sample belongs to the first that has one of its
// frames. Time in the kernel counts for who called it.
var uses = []struct {
	name  string
	frame *regexp.Regexp
}{
	{"collector", regexp.MustCompile(`^runtime\.(gcBgMarkWorker|mallocgc|bgsweep|bgscavenge)`)},
	{"scheduler", regexp.MustCompile(`^runtime\.(mcall|schedule|wakep|newproc|sysmon|mstart|newstack)`)},
	{"file to socket", regexp.MustCompile(`\.sendSocket$`)},
	{"socket in", regexp.MustCompile(`\.readSocket$|^net\.\(\*conn\)\.Read$`)},
	{"socket out", regexp.MustCompile(`\.writeSocket$|^net\.\(\*conn\)\.Write$`)},
	{"files", regexp.MustCompile(`/internal/vfs\.|^os\.`)},
	{"TLS", regexp.MustCompile(`^crypto/`)},
	{"CRC, codecs", regexp.MustCompile(`/internal/batch\.|klauspost|pierrec`)},
	{"the rest", regexp.MustCompile(``)},
}

// profiles are the rows of two tables in Markdown.
type profiles struct{ cpu, waits strings.Builder }

// profile puts a load on Ottla alone and adds to the tables where its time went. The profiles
// themselves stay in a folder of the user's cache, for `go tool pprof`.
func (b *bench) profile(ctx context.Context, s scenario) (err error) {
	if b.rig.Ottla, err = os.Executable(); err != nil {
		return err
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	dir := filepath.Join(cache, "ottla-profiles", s.name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	// A round rate keeps step with the kernel's tick, which then never finds the broker at work.
	offbeat := s.of(topic)
	offbeat.Rate *= 1.013
	s.set = func(l *load.Load) { *l = offbeat }
	fmt.Fprintf(os.Stderr, "%s: profiles go to %s\n", s.title, dir)
	return b.with(ctx, s, []string{rig.Ottla}, func(sides []*side) error {
		d := sides[0]
		if _, err := d.run(ctx, s, topic, 0, max(b.again, time.Second)); err != nil {
			return err
		}
		calls := d.calls()
		r, err := d.watched(ctx, s, b.time, dir, "cpu", "mutex")
		if err != nil {
			return err
		}
		err = b.profiles.addCPU(ctx, s.title, dir, r, d.calls()-calls)
		if err == nil && s.partitions >= 1000 { // by itself: a trace slows what it watches
			if _, err = d.watched(ctx, s, time.Second, dir, "trace"); err == nil {
				err = b.profiles.addWaits(ctx, s.title, dir, r)
			}
		}
		if err != nil {
			return err
		}
		return b.profilePage()
	})
}

// calls is how many system calls that read or write the side has made; sendfile counts as both,
// splice as neither. 0 where the host does not tell.
func (d *side) calls() uint64 {
	p, err := procfs.NewProc(d.server.PID())
	if err != nil {
		return 0
	}
	counts, _ := p.IO()
	return counts.SyscR + counts.SyscW
}

// watched runs a load and saves profiles of that time in dir, each under the name of its kind.
func (d *side) watched(ctx context.Context, s scenario, span time.Duration, dir string, kinds ...string) (*load.Result, error) {
	client := http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(filepath.Dir(d.server.Data), profileSocket))
	}}}
	defer client.CloseIdleConnections()
	var all errgroup.Group
	for _, kind := range kinds {
		all.Go(func() error {
			resp, err := client.Get(fmt.Sprintf("http://ottla/%s?seconds=%.0f", kind, span.Seconds()))
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			data, err := io.ReadAll(resp.Body)
			return errors.Join(err, os.WriteFile(filepath.Join(dir, kind), data, 0o644))
		})
	}
	r, err := d.run(ctx, s, topic, 0, span)
	return r, errors.Join(err, all.Wait())
}

func (p *profiles) addCPU(ctx context.Context, title, dir string, r *load.Result, calls uint64) error {
	times, total, err := sumUp(ctx, filepath.Join(dir, "cpu"), func(frames []string) string {
		for _, u := range uses {
			if slices.ContainsFunc(frames, u.frame.MatchString) {
				return u.name
			}
		}
		return ""
	})
	fmt.Fprintf(&p.cpu, "| %s | %s | %s | %s |", title, short(r.Brokers.PerRequest), short(r.Brokers.PerGB), short(float64(calls)/float64(r.Requests)))
	for _, u := range uses {
		fmt.Fprintf(&p.cpu, " %.0f |", 100*times[u.name]/total)
	}
	p.cpu.WriteString("\n")
	return err
}

func (p *profiles) addWaits(ctx context.Context, title, dir string, r *load.Result) error {
	sched, err := exec.CommandContext(ctx, "go", "tool", "trace", "-pprof=sched", filepath.Join(dir, "trace")).Output()
	if err := errors.Join(err, os.WriteFile(filepath.Join(dir, "sched"), sched, 0o644)); err != nil {
		return fmt.Errorf("the scheduler's profile: %w", err)
	}
	locks, _, err := sumUp(ctx, filepath.Join(dir, "mutex"), ours)
	if err != nil {
		return err
	}
	ready, total, err := sumUp(ctx, filepath.Join(dir, "sched"), ours)
	fmt.Fprintf(&p.waits, "| %s | %s | %s |\n", title, largest(locks, r.Brokers.CPU), largest(ready, total))
	return err
}

// ours is the innermost frame of Ottla's own.
func ours(frames []string) string {
	for _, f := range frames {
		if name, ok := strings.CutPrefix(f, "ottla.dev/ottla/internal/"); ok {
			return "`" + name + "`"
		}
	}
	return "Go's runtime"
}

// largest tells the first few of times as shares of a whole.
func largest(times map[string]float64, whole float64) string {
	all := slices.SortedFunc(maps.Keys(times), func(a, b string) int { return cmp.Compare(times[b], times[a]) })
	all = all[:min(len(all), 4)]
	for i, name := range all {
		all[i] = fmt.Sprintf("%.2f %% %s", 100*times[name]/whole, name)
	}
	return cmp.Or(strings.Join(all, "<br>"), "–")
}

// sumUp adds the seconds of a profile's samples by what key says of their frames, innermost first.
// It reads what `go tool pprof -traces` prints:
//
//	-----------+------------------
//	      10ms   runtime.futex
//	             runtime.notesleep (inline)
func sumUp(ctx context.Context, file string, key func(frames []string) string) (times map[string]float64, total float64, err error) {
	text, err := exec.CommandContext(ctx, "go", "tool", "pprof", "-traces", "-unit=ns", "-symbolize=none", file).Output()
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
			return nil, 0, fmt.Errorf("a sample of %s: %w", file, err)
		}
		times[key(words[1:])] += took.Seconds()
		total += took.Seconds()
	}
	return times, total, nil
}

// profilePage writes the tables as they are by now.
func (b *bench) profilePage() error {
	head := "| load | CPU, µs per request | s per GB | reads and writes per request |"
	for _, u := range uses {
		head += " " + u.name + " |"
	}
	page := fmt.Sprintf(`%s

## Where the CPU goes

In percent, with the kernel's time counted for who called it. Reads and writes are system calls, sendfile two of them, splice none. End to end a
request is a batch that is written, with all fetches of it. The profiler itself is in these figures.

%s
|%s
%s
## Who waits for whom

Mutex: how long others waited for a lock, by who held it, in percent of the broker's CPU time. Scheduler: how long goroutines were ready
and had no core, by who made them ready, in percent of all such time.

| load | mutex | scheduler |
|---|---|---|
%s`, b.origin(), head, strings.Repeat("---|", 4+len(uses)), &b.profiles.cpu, &b.profiles.waits)
	if b.out == "" {
		fmt.Println(page)
		return nil
	}
	return b.file("profiles.md", []byte(page))
}
