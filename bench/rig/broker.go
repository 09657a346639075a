package rig

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"ottla.dev/ottla/internal/load"
)

// Kinds of brokers.
const (
	Ottla   = "ottla"
	Kafka   = "kafka"
	OneCore = "ottla-1" // Ottla with GOMAXPROCS=1
	Before  = "before"  // another program of Ottla's
)

// Broker is one node, broker and controller: a folder, and the process on it, which may
// be begun again when it has ended.
type Broker struct {
	Addr  string // of its clients' listener
	Data  string // its log folder
	Began time.Time

	argv   []string
	output string // the file with what it says
	cmd    *exec.Cmd
	done   chan struct{} // closed when the process has ended
	ended  error         // how; read when done is closed
}

// Start begins a node of a kind that is a cluster by itself, on dir/data, and returns
// when its port accepts. The settings come after those that all nodes get, and win.
func (g *Rig) Start(ctx context.Context, kind, dir string, settings ...string) (*Broker, error) {
	all, err := g.StartAll(ctx, kind, []string{dir}, settings...)
	if len(all) == 0 {
		return nil, err
	}
	return all[0], err
}

// StartAll is Start for a cluster of one node for each folder.
func (g *Rig) StartAll(ctx context.Context, kind string, dirs []string, settings ...string) ([]*Broker, error) {
	addrs, err := g.freeAddrs(2 * len(dirs))
	if err != nil {
		return nil, err
	}
	var voters []string
	for i := range dirs {
		voters = append(voters, fmt.Sprintf("%d@%s", i+1, addrs[len(dirs)+i]))
	}
	var all []*Broker
	for i, dir := range dirs {
		b := &Broker{Addr: addrs[i], Data: filepath.Join(dir, "data"), output: filepath.Join(dir, "output-"+kind)}
		lines := append([]string{
			"process.roles=broker,controller", fmt.Sprint("node.id=", i+1), "controller.quorum.voters=" + strings.Join(voters, ","),
			"listeners=PLAINTEXT://" + addrs[i] + ",CONTROLLER://" + addrs[len(dirs)+i], "controller.listener.names=CONTROLLER",
			"log.dirs=" + b.Data, fmt.Sprint("offsets.topic.replication.factor=", len(dirs)), "log.retention.ms=-1",
			"auto.create.topics.enable=false", fmt.Sprint("transaction.state.log.replication.factor=", len(dirs)), "transaction.state.log.min.isr=1",
			"log.flush.interval.messages=9223372036854775807", // Kafka's default, for both
		}, settings...)
		if err := g.prepare(ctx, kind, dir, b, lines); err != nil {
			return nil, err
		}
		all = append(all, b)
	}
	for _, b := range all {
		if err := b.Begin(ctx); err != nil {
			return nil, errors.Join(err, EndAll(all))
		}
	}
	for _, b := range all {
		if err := b.Poll(ctx, b.Accepts); err != nil {
			return nil, errors.Join(err, EndAll(all))
		}
	}
	return all, nil
}

// Serve starts a program that is no broker, on a folder that is there. Its last argument
// is the address at which it is to listen.
func (g *Rig) Serve(ctx context.Context, dir string, argv ...string) (*Broker, error) {
	addrs, err := g.freeAddrs(1)
	if err != nil {
		return nil, err
	}
	b := &Broker{Addr: addrs[0], Data: dir, output: filepath.Join(dir, "output"), argv: append(argv, addrs[0])}
	if err := b.Begin(ctx); err != nil {
		return nil, err
	}
	return b, b.Poll(ctx, b.Accepts)
}

// prepare writes the properties of a node. Apache Kafka's folder is formatted if it has
// not been.
func (g *Rig) prepare(ctx context.Context, kind, dir string, b *Broker, lines []string) error {
	props := filepath.Join(dir, "server.properties")
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(props, []byte(strings.Join(lines, "\n")+"\n"), 0o644)); err != nil {
		return err
	}
	b.argv = []string{g.Ottla, "serve", props, "--set", "ottla.http.listener="}
	switch kind {
	case OneCore:
		b.argv = append([]string{"env", "GOMAXPROCS=1"}, b.argv...)
	case Before:
		b.argv[0] = g.Before
	}
	if kind != Kafka {
		return nil
	}
	b.argv = []string{"java", "-Xmx" + g.Heap, "-Xms" + g.Heap, "-cp", g.Jars, "kafka.Kafka", props}
	if _, err := os.Stat(filepath.Join(b.Data, "meta.properties")); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	format := exec.CommandContext(ctx, "java", "-Xmx128m", "-cp", g.Jars, "kafka.tools.StorageTool", "format", "-t", "AAAAAAAAAAAAAAAAAAAAAA", "-c", props)
	if text, err := format.CombinedOutput(); err != nil {
		return fmt.Errorf("formatting: %w\n%s", err, text)
	}
	return nil
}

// Begin begins the process, for the first time or anew. It is killed when ctx ends.
func (b *Broker) Begin(ctx context.Context) error {
	log, err := os.OpenFile(b.output, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd, done := exec.CommandContext(ctx, b.argv[0], b.argv[1:]...), make(chan struct{})
	cmd.Stdout, cmd.Stderr = log, log
	b.Began = time.Now()
	if err := cmd.Start(); err != nil {
		return err
	}
	b.cmd, b.done = cmd, done
	go func() {
		b.ended = cmd.Wait()
		close(done)
	}()
	return nil
}

// Accepts is nil if the clients' port takes a connection.
func (b *Broker) Accepts() error {
	c, err := net.DialTimeout("tcp", b.Addr, time.Second)
	if err != nil {
		return err
	}
	return c.Close()
}

// Poll tries until f succeeds or the broker ends.
func (b *Broker) Poll(ctx context.Context, f func() error) error {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		err := f()
		if err == nil {
			return nil
		}
		select {
		case <-b.done:
			text, _ := os.ReadFile(b.output)
			return fmt.Errorf("the broker ended (%w) while %w\n%s", errors.Join(b.ended, errEnded), err, text[max(0, len(text)-2000):])
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		case <-tick.C:
		}
	}
}

var errEnded = errors.New("broker ended")

// PID is the process's id.
func (b *Broker) PID() int { return b.cmd.Process.Pid }

// CPU is the CPU time of the process so far, 0 where the host does not tell.
func (b *Broker) CPU() time.Duration {
	u, _ := load.Processes(b.PID())
	return u.CPU
}

// Resident is the process's memory in bytes, 0 where the host does not tell.
func (b *Broker) Resident() int64 {
	u, _ := load.Processes(b.PID())
	return u.Memory
}

// Files is how many descriptors the process has open, 0 where the host does not tell.
func (b *Broker) Files() int {
	all, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", b.PID()))
	return len(all)
}

// OwnCPU is the CPU time of this process so far.
func OwnCPU() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// Signal sends the process a signal. It waits for nothing.
func (b *Broker) Signal(s os.Signal) error { return b.cmd.Process.Signal(s) }

// Done is closed when the process has ended.
func (b *Broker) Done() <-chan struct{} { return b.done }

// End stops the broker: in order, or by kill -9.
func (b *Broker) End(kill bool) error {
	s := syscall.SIGTERM
	if kill {
		s = syscall.SIGKILL
	}
	if err := b.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	select {
	case <-b.done:
		var exit *exec.ExitError
		if kill || errors.As(b.ended, &exit) && exit.ExitCode() == 143 { // Java, of SIGTERM
			return nil
		}
		return b.ended
	case <-time.After(5 * time.Minute):
		return errors.Join(errors.New("the broker does not stop"), b.cmd.Process.Kill())
	}
}

// EndAll kills the processes of a cluster, those that have not begun excepted.
func EndAll(all []*Broker) error {
	var failed error
	for _, b := range all {
		if b.cmd != nil {
			failed = errors.Join(failed, b.End(true))
		}
	}
	return failed
}

// freeAddrs are addresses of loopback at which nobody listens.
func (g *Rig) freeAddrs(n int) (out []string, err error) {
	for range n {
		addr, err := g.free.Free()
		if err != nil {
			return nil, err
		}
		out = append(out, addr)
	}
	return out, nil
}
