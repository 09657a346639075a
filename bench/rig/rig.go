// Package rig is what the programs of bench have in common: the frame of a main, and
// the start of Ottla and Apache Kafka with the same configuration, alone or as a
// cluster, each node on a folder of its own, as processes whose CPU time and memory can
// be told from the program's that measures them.
//
// Only the programs of bench import it, each from one goroutine.
package rig

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"ottla.dev/ottla/internal/loopback"
)

// Rig is where the brokers come from.
type Rig struct {
	Dir    string // of all data, below the folder that -dir names; removed at the end
	Ottla  string // the program
	Before string // the program of the kind Before
	Jars   string // Apache Kafka's class path
	Heap   string // of Apache Kafka, as -Xmx has it

	name  string // of the program
	built string // the folder of the program that was built; "" if one was given
	free  loopback.Addrs
}

// New makes the rig of a program, which its flags describe. Main makes it ready.
func New(name string) *Rig {
	g := &Rig{name: name}
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = "." // the flag has to name it
	}
	flag.StringVar(&g.Dir, "dir", "", "where the data goes; empty: a temporary folder")
	flag.StringVar(&g.Ottla, "ottla", "", "Ottla's program; empty: it is built")
	flag.StringVar(&g.Jars, "kafka", filepath.Join(cache, "ottla-test", "kafka_2.13-4.4.0", "*"), "Apache Kafka's class path")
	flag.StringVar(&g.Heap, "heap", "1g", "Apache Kafka's heap")
	return g
}

// Measurement is one of the things that a program measures.
type Measurement struct {
	Name string // of -what
	Set  string // a name for it and others together; may be empty
	Run  func(context.Context) error
}

// Main is a program: it reads the flags, and with the rig ready it takes the
// measurements that -what names, in its order; without it all. An interrupt ends it. It
// returns when all is measured and cleaned up, and exits if that failed.
func (g *Rig) Main(all ...Measurement) {
	var names []string
	usage := "what to measure"
	for _, m := range all {
		names = append(names, m.Name)
		if m.Set != "" && !strings.Contains(usage, m.Set) {
			usage += "; " + m.Set + " is several at once"
		}
	}
	what := flag.String("what", strings.Join(names, ","), usage)
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := g.run(ctx, strings.Split(*what, ","), all); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", g.name, err)
		os.Exit(1)
	}
}

func (g *Rig) run(ctx context.Context, what []string, all []Measurement) error {
	if err := g.open(ctx); err != nil {
		return err
	}
	defer os.RemoveAll(g.Dir)
	defer os.RemoveAll(g.built)
	for _, name := range what {
		named := slices.DeleteFunc(slices.Clone(all), func(m Measurement) bool { return m.Name != name && m.Set != name })
		if name == "" || len(named) == 0 {
			return fmt.Errorf("-what %s: there is no such measurement; -help names them", name)
		}
		for _, m := range named {
			if err := m.Run(ctx); err != nil {
				return fmt.Errorf("%s: %w", m.Name, err)
			}
		}
	}
	return nil
}

// open makes the folder and, if none is given, the program. The working directory is the
// project's root.
func (g *Rig) open(ctx context.Context) (err error) {
	if g.Dir, err = os.MkdirTemp(g.Dir, "ottla-bench-"+g.name+"-"); err != nil || g.Ottla != "" {
		return err
	}
	// Not beside the data: where that is in memory, all of the program would be resident.
	if g.built, err = os.MkdirTemp("", "ottla-bench-program-"); err != nil {
		return errors.Join(err, os.RemoveAll(g.Dir))
	}
	g.Ottla = filepath.Join(g.built, "ottla")
	build := exec.CommandContext(ctx, "go", "build", "-trimpath", "-ldflags=-s -w", "-o", g.Ottla, "./cmd/ottla")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if text, err := build.CombinedOutput(); err != nil {
		_, _ = os.RemoveAll(g.Dir), os.RemoveAll(g.built)
		return fmt.Errorf("building Ottla: %w\n%s", err, text)
	}
	return nil
}
