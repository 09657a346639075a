// Package kafkatool implements the scripts of Apache Kafka that health checks and init scripts call,
// such as kafka-topics.sh. Each takes the script's common options and prints its output, so that
// callers that parse the output keep working. An unsupported option is an error.
//
// Run is the entry point. It gets its streams, its connection and the commands that run a node from
// the caller, through Env, and keeps no state between calls.
//
// To run the main tests of this package:
//
//	go test ./internal/cli ./internal/test/commands
//	./test full ./compat -run ScriptsMatch
package kafkatool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/sys/retry"
)

// Env is what a tool runs in.
type Env struct {
	In       io.Reader
	Out, Err io.Writer
	Terminal bool   // In and Out are a terminal
	Version  string // printed by --version

	// Connect returns the cluster with these bootstrap servers, client properties file and key=value
	// overrides, each of which may be empty.
	Connect func(servers, file string, overrides []string) (Cluster, error)
	// Properties reads a properties file.
	Properties func(file string) (map[string]string, error)
	// LogDirs lists the log directories of the node with this properties file.
	LogDirs func(file string) ([]LogDir, error)
	// Ottla runs a command of ottla with out as its standard output.
	Ottla func(ctx context.Context, out io.Writer, args ...string) error
	// Detach starts a command of ottla as a daemon.
	Detach func(args ...string) error
}

// Cluster creates the clients of a tool.
type Cluster struct {
	Properties map[string]string
	Client     func(...kgo.Opt) (*kgo.Client, error)
	// Explain adds the likely cause to an error of a client.
	Explain func(error) error
	// Repeats is a hook of the clients.
	Repeats *admin.Repeats
}

// A tool is one of Kafka's scripts.
type tool struct {
	name    string
	options string // in the notation of parseArgs
	run     func(*call, context.Context) error
}

func tools() []tool {
	return []tool{
		{"kafka-acls", aclOptions, (*call).acls},
		{"kafka-broker-api-versions", connection, (*call).apiVersions},
		{"kafka-cluster", clusterOptions, (*call).cluster},
		{"kafka-configs", configOptions, (*call).configs},
		{"kafka-console-consumer", consumerOptions, (*call).consume},
		{"kafka-console-producer", producerOptions, (*call).produce},
		{"kafka-consumer-groups", groupOptions, (*call).groups},
		{"kafka-get-offsets", offsetOptions, (*call).offsets},
		{"kafka-metadata-quorum", quorumOptions, (*call).quorum},
		{"kafka-server-start", serverOptions, (*call).server},
		{"kafka-storage", storageOptions, (*call).storage},
		{"kafka-topics", topicOptions, (*call).topics},
	}
}

// Names returns the names of the tools, without .sh.
func Names() (names []string) {
	for _, t := range tools() {
		names = append(names, t.name)
	}
	return names
}

// call is one run of a tool.
type call struct {
	Env
	args
	target Cluster // set by connect
	client *kgo.Client
	adm    *kadm.Client
	admin  *admin.Client
}

// errReported ends a tool that has printed its failure in Kafka's words.
var errReported = errors.New("reported")

// Run runs the tool with one of the Names, with or without .sh, and returns its exit code: 0, or 1
// for any failure.
func Run(ctx context.Context, env Env, name string, words []string) int {
	name = strings.TrimSuffix(name, ".sh")
	at := slices.Index(Names(), name)
	if at < 0 {
		fmt.Fprintf(env.Err, "%s is not supported. Ottla provides %s; Apache Kafka's own tools also work with it.\n",
			name, strings.Join(Names(), ", "))
		return 1
	}
	t := tools()[at]
	c := &call{Env: env}
	var err error
	switch c.args, err = parseArgs(t.options+" help|h version", words); {
	case err != nil:
	case c.has("version"):
		fmt.Fprintln(env.Out, env.Version)
	case c.has("help") || len(words) == 0:
		fmt.Fprintf(env.Err, "Ottla's %s takes these options of Apache Kafka's tool:\n%s",
			name, describeOptions(t.options))
		return 1
	default:
		err = t.run(c, ctx)
	}
	if c.client != nil {
		c.client.Close()
	}
	if err == nil {
		return 0
	}
	if !errors.Is(err, errReported) {
		fmt.Fprintf(env.Err, "%s: %v\n", name, c.explain(err))
	}
	return 1
}

func (c *call) explain(err error) error {
	if c.target.Explain == nil {
		return err
	}
	return c.target.Explain(err)
}

// connection lists the options that all clients have.
const connection = "bootstrap-server|b= command-config= "

// defaultTimeout is the default of Kafka's default.api.timeout.ms.
const defaultTimeout = time.Minute

// connect resolves the connection options and waits until a broker responds. Like Kafka's tools it
// waits for a cluster that is still starting, which init scripts rely on; if wait is 0, for
// default.api.timeout.ms.
func (c *call) connect(ctx context.Context, wait time.Duration) (err error) {
	if !c.has("bootstrap-server") {
		return errors.New("--bootstrap-server must be specified")
	}
	if err := c.check(); err != nil {
		return err
	}
	c.target, err = c.Connect(c.get("bootstrap-server"), c.get("command-config"), c.all("command-property"))
	if err != nil {
		return err
	}
	timeout := defaultTimeout
	if ms, err := strconv.Atoi(c.target.Properties["default.api.timeout.ms"]); err == nil && ms > 0 {
		timeout = time.Duration(ms) * time.Millisecond
	}
	if c.client, err = c.target.Client(); err != nil {
		return err
	}
	c.adm = kadm.NewClient(c.client)
	c.admin = admin.New(c.client, admin.Options{Timeout: timeout, Repeats: c.target.Repeats})
	return c.await(ctx, cmp.Or(wait, timeout))
}

func (c *call) await(ctx context.Context, wait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	var last error
	for attempt := range retry.Every(100 * time.Millisecond).Loop(ctx) {
		err := c.client.Ping(ctx)
		if ctx.Err() != nil && last != nil {
			return last
		}
		var op *net.OpError
		if refused := errors.As(err, &op) && op.Op == "dial"; !refused {
			if err == nil || errors.As(err, new(*kerr.Error)) {
				return err
			}
			// A broker that is starting closes connections, and so does a proxy in front of it.
			explained := c.explain(err)
			if !errors.As(err, new(*kgo.ErrFirstReadEOF)) || errors.As(explained, new(admin.MismatchError)) {
				return explained
			}
		}
		last = err
		if attempt.Number == 1 {
			fmt.Fprintf(c.Err, "WARN Connection to %s could not be established; retrying for up to %v.\n",
				c.get("bootstrap-server"), wait)
		}
	}
	return last
}

// printf prints a line to standard output.
func (c *call) printf(format string, a ...any) { fmt.Fprintf(c.Out, format+"\n", a...) }
