package servecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/sys/loopback"
	"ottla.dev/ottla/internal/sys/retry"
)

const devClusterLong = `Runs a cluster on this machine until SIGTERM or Ctrl-C. Each node is a combined broker and
controller in its own process. Topics have a replication factor of 3 and min.insync.replicas=2
(less with fewer than three nodes).

One directory (--dir) holds each node's data, log file and properties file, which also works
with "ottla serve". A node that exits is restarted after five seconds, so you can kill one
(the process IDs are printed) and watch the others take over.

With --secure, nodes and clients authenticate with mutual TLS and are authorized by ACLs. The
administrator's certificate is in the tls subdirectory (see "ottla tls init --help").

Node N listens for clients on --port plus N-1, and its controller listens 100 ports higher.
With --port 0, free ports are chosen.`

// restartDelay is how long a node of a development cluster stays down after it exits: long enough
// to observe the failover.
const restartDelay = 5 * time.Second

// devCluster runs the nodes of `ottla dev cluster`.
type devCluster struct {
	command.Host
	dir     string
	count   int
	port    int
	set     []string
	members []member
	secure  bool
	tls     certificates // used only with --secure

	mu sync.Mutex // serializes writes to Out
}

// NewDev returns `ottla dev`.
func NewDev(h command.Host) *cobra.Command {
	cmd := command.Group(&cobra.Command{Use: "dev", Short: "Run clusters for development and testing"})
	d := &devCluster{Host: h}
	c := &cobra.Command{
		Use:   "cluster",
		Short: "Run a multi-node cluster on this machine",
		Long:  devClusterLong,
		Example: `  ottla dev cluster
  ottla dev cluster --secure
  ottla dev cluster --nodes 5 --dir /tmp/five --port 19092 --set num.partitions=6`,
		Args: command.Arguments(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case d.count < 1 || d.count > 9:
				return command.UsageErrorf("invalid --nodes %d: expected 1 to 9", d.count)
			case d.port != 0 && (d.port < 1024 || d.port > 65000):
				return command.UsageErrorf("invalid --port %d: expected 1024 to 65000, or 0 to choose free ports",
					d.port)
			}
			return d.run(cmd.Context())
		},
	}
	c.Flags().IntVar(&d.count, "nodes", 3, "number of nodes")
	c.Flags().IntVar(&d.port, "port", 9092, "client port of the first node")
	c.Flags().StringVar(&d.dir, "dir", "ottla-cluster", "`directory` for the nodes' data, logs and configuration")
	c.Flags().BoolVar(&d.secure, "secure", false, "enable mutual TLS and ACLs for all nodes and clients")
	c.Flags().StringArrayVar(&d.set, "set", nil, "set a property on every node, as `key=value` (may be repeated)")
	cmd.AddCommand(c, newDevDemo(h))
	return cmd
}

func (d *devCluster) run(ctx context.Context) error {
	if err := d.addresses(); err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(d.dir, "tls")); err == nil && !d.secure {
		return fmt.Errorf(
			"%s contains a cluster that uses TLS and ACLs: add --secure to restart it, or use another --dir", d.dir)
	}
	if err := os.MkdirAll(d.dir, 0o755); err != nil {
		return err
	}
	if err := d.issueCertificates(); err != nil {
		return err
	}
	for i := range d.count {
		if err := d.write(i); err != nil {
			return err
		}
	}
	began := time.Now()
	g, ctx := errgroup.WithContext(ctx)
	for i := range d.count {
		g.Go(func() error { return d.supervise(ctx, i) })
	}
	g.Go(func() error {
		if err := d.ready(ctx); err != nil {
			return nil //nolint:nilerr // the nodes stop for the same reason, and report it
		}
		d.printf("\nready after %d ms; all is in %s. Try, in another terminal:\n\n",
			time.Since(began).Milliseconds(), d.dir)
		b := ""
		switch {
		case d.secure:
			b = " --command-config " + d.tls.path(administrator+".properties")
		case d.members[0].clients != command.DefaultServer:
			b = " -b " + d.members[0].clients
		}
		d.printf(
			"  %[1]s cluster status%[2]s\n  %[1]s topic create hello%[2]s\n  kill -9 one of the process ids above\n\nStop with Ctrl-C.\n",
			d.Name(), b)
		return nil
	})
	if err := g.Wait(); err != nil {
		return err
	}
	d.printf("stopped\n")
	return nil
}

// ready waits until the cluster metadata lists every node as a broker.
func (d *devCluster) ready(ctx context.Context) error {
	c := command.Cluster{Servers: d.servers(), Timeout: closeTimeout}
	if d.secure {
		c.Config = d.tls.path(administrator + ".properties")
	}
	client, err := c.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	for range retry.Every(50 * time.Millisecond).Loop(ctx) {
		m, err := req.RequestWith(ctx, client) // kadm would return cached metadata
		if err == nil && len(m.Brokers) == d.count {
			return nil
		}
	}
	return ctx.Err()
}

func (d *devCluster) printf(format string, args ...any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	fmt.Fprintf(d.Out, format, args...)
}

// freePorts lives as long as the process, so that a node's port stays claimed while the node is stopped.
var freePorts loopback.Addrs

// addresses chooses the listen addresses of the nodes.
func (d *devCluster) addresses() error {
	for i := range d.count {
		d.members = append(d.members, member{name: fmt.Sprintf("node-%d", i+1), data: d.file(i, "")})
	}
	for i := range 2 * d.count {
		addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(d.port+i%d.count+100*(i/d.count)))
		if d.port == 0 {
			var err error
			if addr, err = freePorts.Free(); err != nil {
				return err
			}
		} else if l, err := net.Listen("tcp", addr); err != nil { // otherwise the readiness check could reach another cluster
			return fmt.Errorf("%w; another node may be running; use --port to choose other ports", err)
		} else if err := l.Close(); err != nil {
			return err
		}
		if i < d.count {
			d.members[i].clients = addr
		} else {
			d.members[i-d.count].controller = addr
		}
	}
	return nil
}

// servers returns the comma-separated client addresses of the nodes.
func (d *devCluster) servers() string {
	var addrs []string
	for _, m := range d.members {
		addrs = append(addrs, m.clients)
	}
	return strings.Join(addrs, ",")
}

// issueCertificates issues new certificates for a secure cluster, reusing the CA in its directory
// if there is one.
func (d *devCluster) issueCertificates() error {
	if !d.secure {
		return nil
	}
	d.tls = certificates{
		dir:     filepath.Join(d.dir, "tls"),
		clients: []string{administrator},
		days:    leafDays,
		renew:   true,
		servers: d.servers(),
	}
	for _, m := range d.members {
		d.tls.nodes = append(d.tls.nodes, m.name+"=127.0.0.1,localhost")
	}
	return d.tls.make(command.Host{Out: io.Discard, Err: io.Discard})
}

// file returns the path of node i's file with the given suffix in the cluster directory.
func (d *devCluster) file(i int, suffix string) string {
	return filepath.Join(d.dir, fmt.Sprintf("node-%d%s", i+1, suffix))
}

// write writes a node's configuration.
func (d *devCluster) write(i int) error {
	protocol := "PLAINTEXT"
	secured := []string(nil)
	if d.secure {
		protocol = "SSL"
		secured = d.tls.mutualTLSProperties(d.members, i)
	}
	lines := append(memberFile(d.members, i, protocol), secured...)
	for _, kv := range d.set {
		if !strings.Contains(kv, "=") {
			return command.UsageErrorf("invalid --set %s: expected key=value", kv)
		}
		lines = append(lines, kv)
	}
	return os.WriteFile(
		d.file(i, ".properties"),
		command.PropertiesText("Generated by ottla dev cluster; overwritten at each start.", lines),
		0o644,
	)
}

// supervise runs a node and restarts it whenever it exits, until ctx is canceled. It returns an
// error if the node exits without ever having accepted a connection.
func (d *devCluster) supervise(ctx context.Context, i int) error {
	runtime.LockOSThread() // required by exitWithParent; the thread exits with this goroutine
	served := false
	for range retry.Every(restartDelay).Loop(ctx) {
		up, err := d.runOnce(ctx, i)
		if ctx.Err() != nil {
			return nil
		}
		if served = served || up; !served {
			return fmt.Errorf("node %d failed to start (%w): %s", i+1, err, lastLine(d.file(i, ".log")))
		}
		d.printf("node %d exited (%v); restarting it in %v\n", i+1, err, restartDelay)
	}
	return nil
}

// runOnce runs a node until it exits. served reports whether the node accepted a connection.
func (d *devCluster) runOnce(ctx context.Context, i int) (served bool, err error) {
	self, err := os.Executable()
	if err != nil {
		return false, err
	}
	log, err := os.OpenFile(d.file(i, ".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return false, err
	}
	defer log.Close()
	cmd := exec.CommandContext(ctx, self, "serve", "--quiet", d.file(i, ".properties"))
	cmd.Args[0] = os.Args[0] // keep the name that the program was invoked with
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = closeTimeout
	exitWithParent(cmd)
	if err := cmd.Start(); err != nil {
		return false, err
	}
	ended, stop := context.WithCancel(ctx)
	up := make(chan bool, 1)
	go func() {
		ok := listening(ended, d.members[i].clients)
		if ok {
			d.printf("node %d  process %d  clients %s  controller %s\n",
				i+1, cmd.Process.Pid, d.members[i].clients, d.members[i].controller)
		}
		up <- ok
	}()
	err = cmd.Wait()
	stop()
	if err == nil {
		err = errors.New("clean shutdown")
	}
	return <-up, err
}

// listening waits until addr accepts a connection. It returns false if ctx is canceled first.
func listening(ctx context.Context, addr string) bool {
	var dialer net.Dialer
	for range retry.Every(20 * time.Millisecond).Loop(ctx) {
		c, err := dialer.DialContext(ctx, "tcp", addr)
		if err == nil {
			_ = c.Close() // nothing was sent, so a close error does not matter
			return true
		}
	}
	return false
}

// lastLine returns the last line of a log file, for use in an error message.
func lastLine(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	if size, err := f.Seek(0, io.SeekEnd); err == nil {
		_, _ = f.Seek(max(0, size-4096), io.SeekStart) // best effort
	}
	text, err := io.ReadAll(f)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return lines[len(lines)-1]
}
