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

	"ottla.dev/ottla/internal/client/load"
)

// The kinds of broker that a Rig can start.
const (
	Ottla   = "ottla"
	Kafka   = "kafka"
	OneCore = "ottla-1" // Ottla with GOMAXPROCS=1
	Before  = "before"  // an earlier Ottla binary, for comparison
)

// Broker is a node with the broker and controller roles: a log directory and its process. The
// process can be restarted after it has exited.
type Broker struct {
	Addr    string // address of the client listener
	Data    string // log directory
	Started time.Time

	argv   []string
	output string // file that receives the process's output
	cmd    *exec.Cmd
	done   chan struct{} // closed when the process has exited
	ended  error         // exit status; valid once done is closed
}

// Start starts a single-node cluster of the given kind with its log directory in dir/data, and
// returns when it accepts connections. settings override the default properties.
func (g *Rig) Start(ctx context.Context, kind, dir string, settings ...string) (*Broker, error) {
	all, err := g.StartAll(ctx, kind, []string{dir}, settings...)
	if len(all) == 0 {
		return nil, err
	}
	return all[0], err
}

// StartAll is like Start, but starts a cluster with one node per directory.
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
			"process.roles=broker,controller",
			fmt.Sprint("node.id=", i+1),
			"controller.quorum.voters=" + strings.Join(voters, ","),
			"listeners=PLAINTEXT://" + addrs[i] + ",CONTROLLER://" + addrs[len(dirs)+i],
			"controller.listener.names=CONTROLLER",
			"log.dirs=" + b.Data, fmt.Sprint("offsets.topic.replication.factor=", len(dirs)), "log.retention.ms=-1",
			"auto.create.topics.enable=false",
			fmt.Sprint("transaction.state.log.replication.factor=", len(dirs)),
			"transaction.state.log.min.isr=1",
			"log.flush.interval.messages=9223372036854775807", // no fsync on either broker, which is Kafka's default
		}, settings...)
		if err := g.prepare(ctx, kind, dir, b, lines); err != nil {
			return nil, err
		}
		all = append(all, b)
	}
	for _, b := range all {
		if err := b.Start(ctx); err != nil {
			return nil, errors.Join(err, KillAll(all))
		}
	}
	for _, b := range all {
		if err := b.Poll(ctx, b.Accepts); err != nil {
			return nil, errors.Join(err, KillAll(all))
		}
	}
	return all, nil
}

// Serve starts a server other than a broker in an existing directory. It appends the listen address
// to argv.
func (g *Rig) Serve(ctx context.Context, dir string, argv ...string) (*Broker, error) {
	addrs, err := g.freeAddrs(1)
	if err != nil {
		return nil, err
	}
	b := &Broker{Addr: addrs[0], Data: dir, output: filepath.Join(dir, "output"), argv: append(argv, addrs[0])}
	if err := b.Start(ctx); err != nil {
		return nil, err
	}
	return b, b.Poll(ctx, b.Accepts)
}

// prepare writes a node's properties file and sets its command line. For Apache Kafka, it also
// formats the log directory if necessary.
func (g *Rig) prepare(ctx context.Context, kind, dir string, b *Broker, lines []string) error {
	props := filepath.Join(dir, "server.properties")
	err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(props, []byte(strings.Join(lines, "\n")+"\n"), 0o644))
	if err != nil {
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
	format := exec.CommandContext(
		ctx, "java", "-Xmx128m", "-cp", g.Jars, "kafka.tools.StorageTool", "format", "-t", "AAAAAAAAAAAAAAAAAAAAAA",
		"-c", props,
	)
	if text, err := format.CombinedOutput(); err != nil {
		return fmt.Errorf("formatting the log directory: %w\n%s", err, text)
	}
	return nil
}

// Start starts or restarts the process. The process is killed when ctx is cancelled.
func (b *Broker) Start(ctx context.Context) error {
	log, err := os.OpenFile(b.output, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.CommandContext(ctx, b.argv[0], b.argv[1:]...)
	done := make(chan struct{})
	cmd.Stdout = log
	cmd.Stderr = log
	b.Started = time.Now()
	if err := cmd.Start(); err != nil {
		return err
	}
	b.cmd = cmd
	b.done = done
	go func() {
		b.ended = cmd.Wait()
		close(done)
	}()
	return nil
}

// Accepts returns nil if the client listener accepts a connection.
func (b *Broker) Accepts() error {
	c, err := net.DialTimeout("tcp", b.Addr, time.Second)
	if err != nil {
		return err
	}
	return c.Close()
}

// Poll retries f until it succeeds, the broker exits or ctx is cancelled.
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
			return fmt.Errorf(
				"%w; last error: %w\n%s", errors.Join(b.ended, errExited), err, text[max(0, len(text)-2000):],
			)
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		case <-tick.C:
		}
	}
}

var errExited = errors.New("broker exited")

// PID returns the process ID.
func (b *Broker) PID() int { return b.cmd.Process.Pid }

// CPU returns the process's CPU time, or 0 if the platform does not report it.
func (b *Broker) CPU() time.Duration {
	u, _ := load.Processes(b.PID())
	return u.CPU
}

// Resident returns the process's resident memory in bytes, or 0 if the platform does not report it.
func (b *Broker) Resident() int64 {
	u, _ := load.Processes(b.PID())
	return u.Memory
}

// Files returns the number of open file descriptors, or 0 if the platform does not report it.
func (b *Broker) Files() int {
	all, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", b.PID()))
	return len(all)
}

// OwnCPU returns the CPU time of the calling process.
func OwnCPU() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// Signal sends a signal to the process without waiting for its effect.
func (b *Broker) Signal(s os.Signal) error { return b.cmd.Process.Signal(s) }

// Done returns a channel that is closed when the process has exited.
func (b *Broker) Done() <-chan struct{} { return b.done }

// Stop stops the broker with SIGTERM, or with SIGKILL if kill is set, and waits for it to exit.
func (b *Broker) Stop(kill bool) error {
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
		if kill || errors.As(b.ended, &exit) && exit.ExitCode() == 143 { // the JVM's exit code after SIGTERM
			return nil
		}
		return b.ended
	case <-time.After(5 * time.Minute):
		return errors.Join(errors.New("broker did not stop within 5 minutes"), b.cmd.Process.Kill())
	}
}

// KillAll kills every broker that has been started.
func KillAll(all []*Broker) error {
	var failed error
	for _, b := range all {
		if b.cmd != nil {
			failed = errors.Join(failed, b.Stop(true))
		}
	}
	return failed
}

// freeAddrs returns n unused loopback addresses.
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
