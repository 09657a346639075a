package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/term"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/text/textfile"
)

// The core build links neither the services nor their commands. The full program passes them in through Host, as the
// interfaces in this file.

// ServiceCommands are the commands that the core build lacks.
type ServiceCommands interface {
	// Commands returns the commands connect, console, registry and schema.
	Commands(h Host) []*cobra.Command
	// SQLServe returns the subcommand serve of the command sql.
	SQLServe(h Host) *cobra.Command
	// TopicTable returns the subcommand table of the command topic.
	TopicTable(h Host, c *Connection) *cobra.Command
}

// Services adds Connect and the schema registry to the command line.
type Services interface {
	ServiceCommands
	// Embed sets up the services that a node's properties enable.
	Embed(ctx context.Context, n Node) (Embedded, error)
	// Demo fills a node with the data of `ottla dev demo`, calls ready, and consumes until ctx ends.
	Demo(ctx context.Context, d Demo, ready func()) error
	// Diagnose adds the problems of the connectors of a worker's group to those of the cluster, and
	// corrects the fixes for their consumer groups. It does not repeat what the nodes have reported.
	Diagnose(ctx context.Context, worker Endpoint, cluster []admin.Problem, reported []condition.Entry) []admin.Problem
	// DiagnoseQueries returns the problems of the persistent SQL queries, unless the nodes have reported those.
	DiagnoseQueries(
		ctx context.Context, connect func(...kgo.Opt) (*kgo.Client, error), timeout time.Duration,
		reported []condition.Entry,
	) []admin.Problem
	Codecs
}

// RecordDecoder converts the key or the value of a record, which is not null, to JSON. It returns nil for data that
// it recognizes as neither JSON nor another format.
type RecordDecoder = func(r *kgo.Record) ([]byte, error)

// Decoding selects a RecordDecoder.
type Decoding struct {
	Format   string // "registry", "auto", "int", "float", "msgpack" or "cbor"
	Part     string // "key" or "value"
	Subject  string // selects the context of schema IDs; empty for that of the record's topic
	Registry Endpoint
}

// Codecs converts records between JSON and the wire format of a schema registry.
type Codecs interface {
	// Encoder returns a function from JSON to a registry's wire format, for the latest schema of a
	// subject, and the column types as Schema does.
	Encoder(ctx context.Context, registry Endpoint, subject string) (
		func([]byte) ([]byte, error), map[string]textfile.Type, error,
	)
	// Decoder returns a function that is not safe for concurrent use.
	Decoder(ctx context.Context, d Decoding) (RecordDecoder, error)
	// Filter parses the filter of consume.
	Filter(ctx context.Context, f Filtering) (RecordFilter, error)
}

// Node describes a running node to the services inside it.
type Node struct {
	Settings   *config.Config
	File       string   // of its properties; "" for none
	Referenced []string // the files that references in its properties have read
	Addr       func(listener string) string
	Log        *slog.Logger
	Running    *node.Node
	Metrics    *metric.Registry
	S3         objstore.Opener // nil in a program without the S3 client

	defaultHTTP bool // the user has not chosen the address of the HTTP listener
}

// Embedded are the services that run inside a node.
type Embedded interface {
	PrintAddresses(w io.Writer)
	PrintWarnings(w io.Writer)
	Close(ctx context.Context) error
}

// checkEmbedding returns an error if a node's properties enable a service that the binary lacks.
func (h Host) checkEmbedding(s *config.Config) error {
	for _, key := range []config.BoolKey{
		config.OttlaServicesEnable, config.OttlaConnectEnable, config.OttlaRegistryEnable,
	} {
		if s.Bool(key) && h.Services == nil {
			return errCoreBuild(string(key))
		}
	}
	if s.String(config.OttlaConsoleEnable) == "true" && h.Services == nil {
		return errCoreBuild(string(config.OttlaConsoleEnable))
	}
	if s.Bool(config.OttlaSQLEnable) && h.Services == nil {
		return errors.New("ottla.sql.enable: this binary was built without SQL (-tags core); use the full build")
	}
	if s.String(config.OttlaSQLListener) != "" && h.Services == nil {
		return errors.New("ottla.sql.listener: this binary was built without SQL (-tags core); use the full build")
	}
	for _, key := range []config.StringKey{config.OttlaIcebergListener, config.OttlaIcebergWarehouse} {
		if s.String(key) != "" && h.Services == nil {
			return fmt.Errorf("%s: this binary was built without Iceberg (-tags core); use the full build", key)
		}
	}
	return nil
}

func errCoreBuild(what string) error {
	if strings.Contains(what, "console") {
		return fmt.Errorf("%s: this binary was built without the web console (-tags core); use the full build", what)
	}
	return fmt.Errorf(
		"%s: this binary was built without Connect and the schema registry (-tags core); use the full build", what,
	)
}

func serviceCommands(h Host) (commands []*cobra.Command) {
	if h.Services != nil {
		return h.Services.Commands(h)
	}
	for _, name := range []string{"connect", "console", "registry", "schema"} {
		commands = append(commands, &cobra.Command{
			Use: name, Short: "Not available in the core build", DisableFlagParsing: true,
			RunE: func(*cobra.Command, []string) error { return errCoreBuild(name) },
		})
	}
	return commands
}

func topicTableCommand(h Host, topic *cobra.Command, c *cluster) *cobra.Command {
	if h.Services != nil {
		return h.Services.TopicTable(h, c.Connection(topic))
	}
	return &cobra.Command{
		Use: "table", Short: "Not available in the core build", DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error { return errCoreBuild("topic table") },
	}
}

func sqlCommand(h Host) *cobra.Command {
	if h.SQL != nil {
		return h.SQL(h)
	}
	return &cobra.Command{
		Use: "sql", Short: "Not available in the core build", DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return errors.New("sql: this binary was built without SQL (-tags core); use the full build")
		},
	}
}

func streamsCommand(h Host) *cobra.Command {
	if h.Streams != nil {
		return h.Streams(h)
	}
	return &cobra.Command{
		Use: "streams", Short: "Not available in the core build", DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return errors.New(
				"streams: this binary was built without stream processing (-tags core); use the full build",
			)
		},
	}
}

// DurationFlag adds a flag to cmd for a duration that may have days, such as 1d12h. *d is the default.
func DurationFlag(cmd *cobra.Command, d *time.Duration, name, usage string) {
	cmd.Flags().Var((*dayDuration)(d), name, usage)
}

// Group configures cmd as a parent that only holds subcommands.
func Group(cmd *cobra.Command) *cobra.Command { return group(cmd) }

// Arguments validates the number of positional arguments. A most of -1 means no upper limit.
func Arguments(least, most int) cobra.PositionalArgs { return arguments(least, most) }

// UsageErrorf returns an error that exits with code 2.
func UsageErrorf(format string, a ...any) error { return usageError{fmt.Errorf(format, a...)} }

// UsageError marks err as the result of an invalid command line, which exits with code 2.
func UsageError(err error) error { return usageError{err} }

// ExitError returns err with an exit code, which the command's help must document.
func ExitError(code int, err error) error { return exitError{code, err} }

// OutputFlag adds the -o flag to cmd.
func OutputFlag(cmd *cobra.Command) *output.Format {
	f := new(form)
	f.flag(cmd)
	return &f.Format
}

// Version returns the version of the program.
func Version() string { return version() }

// LimitMemory sets the Go runtime's soft memory limit, as `ottla serve` does.
func LimitMemory(log *slog.Logger) { limitMemory(log) }

// Name returns the program name to show in suggested commands.
func (h Host) Name() string { return h.ottla() }

// Warn prints a non-fatal problem.
func (h Host) Warn(format string, a ...any) { warning(h.Err, format, a...) }

// Confirm asks a user at a terminal whether to go on, and fails unless the answer is yes. It does not ask a script.
func (h Host) Confirm(ctx context.Context) error {
	if !h.interactive() {
		return nil
	}
	return confirm(ctx, h.In, h.Err)
}

// ReadPassword asks a user at a terminal for a password, without showing it. It returns "" to a script.
func (h Host) ReadPassword(ctx context.Context, prompt string) (string, error) {
	in, isFile := h.In.(*os.File)
	if !isFile || !h.interactive() {
		return "", nil
	}
	state, err := term.GetState(int(in.Fd()))
	if err != nil {
		return "", err
	}
	fmt.Fprint(h.Err, prompt)
	defer fmt.Fprintln(h.Err)
	var password []byte
	done := make(chan error, 1)
	go func() {
		var err error
		password, err = term.ReadPassword(int(in.Fd()))
		done <- err
	}()
	select {
	case err := <-done:
		return string(password), err
	case <-ctx.Done(): // the read cannot be canceled, and has switched the echo off
		return "", errors.Join(ctx.Err(), term.Restore(int(in.Fd()), state))
	}
}

// PrintDryRun reports that a command only previewed its changes.
func (h Host) PrintDryRun() { printDryRun(h) }

// Connection holds the flags with which a command selects a cluster.
type Connection struct {
	cluster *cluster
	cmd     *cobra.Command
	files   []string
}

// ConnectionFlags adds the connection flags to cmd.
func ConnectionFlags(cmd *cobra.Command) *Connection {
	c := &Connection{cluster: new(cluster), cmd: cmd}
	c.cluster.flags(cmd)
	return c
}

// Connection returns the Connection for the subcommands of cmd, which already has the flags of c.
func (c *cluster) Connection(cmd *cobra.Command) *Connection {
	return &Connection{cluster: c, cmd: cmd}
}

// Apply sets bootstrap.servers and the security properties in props, each with the prefix. If props
// already has servers, only the command line overrides them: an environment variable or the default
// profile must not redirect a service that has its own file.
func (c *Connection) Apply(props map[string]string, prefix string) error {
	changed := c.cmd.Flags().Changed
	key := prefix + "bootstrap.servers"
	if own := props[key]; own != "" && !changed("profile") {
		if !changed("bootstrap-server") {
			c.cluster.servers = own
		}
		if !changed("command-config") {
			c.cluster.config = ""
		}
		c.cluster.isSet = nil
	}
	file, err := c.cluster.resolve()
	if err != nil {
		return err
	}
	c.files = file.files
	if props[key] != c.cluster.servers {
		seeds, err := seedBrokers(c.cluster.servers)
		if err != nil {
			return err
		}
		props[key] = strings.Join(seeds, ",")
	}
	_, own := props[prefix+"security.protocol"]
	if file.props == nil ||
		own && !changed("command-config") && !changed("profile") && c.cluster.override("security.protocol") == "" ||
		c.cluster.config == "" && file.props["security.protocol"] == "" {
		return nil
	}
	maps.DeleteFunc(props, func(name, _ string) bool {
		rest, ok := strings.CutPrefix(name, prefix)
		return ok && isSecurityProperty(rest)
	})
	for name, value := range file.props {
		if isSecurityProperty(name) {
			props[prefix+name] = value
		}
	}
	return nil
}

// Files returns the client properties file that Apply has read, if any, and the files that its
// references have read.
func (c *Connection) Files() []string { return c.files }

// Client returns a client of the cluster that can read the largest records. It connects on its first
// request.
func (c *Connection) Client(opts ...kgo.Opt) (*kgo.Client, error) {
	return c.cluster.client(append([]kgo.Opt{kgo.BrokerMaxReadBytes(2 * maxRequestBytes)}, opts...)...)
}

// Endpoint returns the Endpoint of the service that has the environment variable. url is the value of the command's flag.
func (c *Connection) Endpoint(url, variable string) Endpoint {
	return c.cluster.endpoint(url, variable)
}

// Timeout returns the value of --timeout.
func (c *Connection) Timeout() time.Duration { return c.cluster.timeout }

// Explain adds the likely cause and a fix to connection and authentication errors.
func (c *Connection) Explain(err error) error { return c.cluster.explain(err) }
