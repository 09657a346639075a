package command

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/text/textfile"
)

// ServersEnv is the environment variable that sets the default of --bootstrap-server.
const ServersEnv = "OTTLA_BOOTSTRAP_SERVER"

// ConfigEnv is the environment variable that sets the default of --command-config.
const ConfigEnv = "OTTLA_COMMAND_CONFIG"

// ProfileEnv is the environment variable that sets the default of --profile.
const ProfileEnv = "OTTLA_PROFILE"

const defaultTimeout = 15 * time.Second

// maxRequestOverhead is the longest timeout of a single request that franz-go accepts.
const maxRequestOverhead = 15 * time.Minute

// MaxRequestBytes is large enough for the largest record that `ottla produce` accepts.
const MaxRequestBytes = textfile.DefaultMaxRecord + 1<<20

// Cluster holds the connection settings of a command and creates its Kafka clients.
type Cluster struct {
	Servers   string
	Timeout   time.Duration
	Config    string   // path of a Kafka client properties file; "" for none
	ConfigDir string   // base directory for relative paths in that file; "" is the working directory
	Overrides []string // key=value, from -X; they override the file
	taken     []string // the keys of overrides that the command uses in addition to those of a connection
	profile   string   // name of the profile that supplies servers and config; "" for none

	// isSet reports whether a flag or its environment variable is set. It is nil if the cluster has
	// no flags, in which case only the fields above are used.
	isSet func(flag string) bool
	// Changed is like isSet, but ignores the environment.
	Changed func(flag string) bool

	// ServersFlag and ConfigFlag are the flags that errors name, if the cluster is a command's second one. Such a
	// cluster has no -X. They are "" for -b and --command-config.
	ServersFlag, ConfigFlag string

	Stderr func() io.Writer // for warnings; nil discards them
	warned sync.Once        // a command may create several clients

	// Network returns Host.Dial. It may be nil.
	Network func() client.Dial
	Repeats admin.Repeats

	unreachable atomic.Pointer[admin.UnreachableError] // the most recent connection failure
	suspect     atomic.Pointer[string]                 // the address of the last failed connection that was not probed yet
	misrouted   atomic.Pointer[time.Time]              // when another node last responded at a broker's address
	resolved    atomic.Pointer[ClientConfig]           // the settings of the most recent client
}

// AddFlags adds the connection flags to cmd and its subcommands.
func (c *Cluster) AddFlags(cmd *cobra.Command) {
	c.selectionFlags(cmd)
	flags := cmd.PersistentFlags()
	flags.StringVar(&c.Config, "command-config", os.Getenv(ConfigEnv),
		"Kafka client properties `file` with TLS and SASL settings (environment: "+ConfigEnv+")")
	flags.StringArrayVarP(&c.Overrides, "command-property", "X", nil,
		"client property, as `key=value`, with Kafka's or librdkafka's name (may be repeated)")
	flags.DurationVar(&c.Timeout, "timeout", defaultTimeout, "maximum `time` for a request, including connecting")
}

// selectionFlags adds the flags that name a cluster.
func (c *Cluster) selectionFlags(cmd *cobra.Command) {
	flags := cmd.PersistentFlags()
	flags.StringVarP(&c.Servers, "bootstrap-server", "b", cmp.Or(os.Getenv(ServersEnv), DefaultServer),
		"bootstrap brokers, as `host:port`,… (environment: "+ServersEnv+")")
	flags.StringVar(&c.profile, "profile", os.Getenv(ProfileEnv),
		"`name` of a connection profile; see 'ottla profile' (environment: "+ProfileEnv+")")
	env := map[string]string{"bootstrap-server": ServersEnv, "command-config": ConfigEnv, "profile": ProfileEnv}
	c.Stderr = cmd.ErrOrStderr
	c.Network = func() client.Dial { return dialOf(cmd.Root().Context()) }
	c.Changed = flags.Changed
	c.isSet = func(flag string) bool { return flags.Changed(flag) || os.Getenv(env[flag]) != "" }
	_ = cmd.RegisterFlagCompletionFunc("profile", CompleteProfiles(-1))
}

func (c *Cluster) serversFlag() string { return cmp.Or(c.ServersFlag, "-b") }

func (c *Cluster) configFlag() string { return cmp.Or(c.ConfigFlag, "--command-config") }

// Resolve sets c.servers from the flags, the profile and the client properties file, and returns
// the settings in that file.
func (c *Cluster) Resolve() (*ClientConfig, error) {
	overrides, err := parseOverrides(c.Overrides)
	if err != nil {
		return nil, err
	}
	named := c.isSet == nil || c.isSet("bootstrap-server")
	servers := cmp.Or(overrides["bootstrap.servers"], overrides["metadata.broker.list"])
	if servers != "" && (c.Changed == nil || !c.Changed("bootstrap-server")) {
		c.Servers = servers
		named = true
	}
	if c.isSet != nil && !c.isSet("command-config") && (c.isSet("profile") || !named) {
		p, err := FindProfile(c.profile)
		if err != nil {
			return nil, err
		}
		if p.Config != "" && IsMissing(p.Config) {
			return nil, fmt.Errorf("the profile's file %s does not exist\nIf it has moved, save the profile again "+
				"with `ottla init DIR` or `ottla profile add`", p.Config)
		}
		c.Config = p.Config
		c.ConfigDir = p.Dir
		if !named && p.Servers != "" {
			c.Servers = p.Servers
			named = true
		}
	}
	file := &ClientConfig{}
	if c.Config != "" || len(overrides) > 0 {
		p, err := readClientConfig(c.configFlag(), c.Config, c.ConfigDir, overrides)
		if err != nil {
			return nil, err
		}
		file = p
		if p.Servers != "" && !named {
			c.Servers = p.Servers
			named = true
		}
		if !named && c.Config != "" && c.isSet("profile") { // --command-config overrides only the profile's properties file
			found, err := FindProfile(c.profile)
			if err != nil {
				return nil, err
			}
			c.Servers = cmp.Or(found.Servers, c.Servers)
			named = found.Servers != ""
		}
		if !named && p.lostServers { // falling back to the default address could reach the wrong cluster
			return nil, fmt.Errorf(
				"%s\nno bootstrap server is specified: set bootstrap.servers in the file, or use --bootstrap-server",
				strings.Join(p.Warnings, "\n"))
		}
		c.warned.Do(func() {
			for _, w := range p.Warnings {
				c.warn("%s (connecting to %s)", w, c.Servers)
			}
			for _, w := range unusedOverrides(overrides, c.taken) {
				c.warn("%s", w)
			}
		})
	}
	file.named = named
	c.resolved.Store(file)
	return file, nil
}

// Resolved returns the settings of the most recent client, or nil before the first.
func (c *Cluster) Resolved() *ClientConfig { return c.resolved.Load() }

// Unreachable returns the most recent connection failure, or nil.
func (c *Cluster) Unreachable() *admin.UnreachableError { return c.unreachable.Load() }

// Client creates a Kafka client, which connects on its first request. Of several bootstrap servers,
// it gets those that respond.
func (c *Cluster) Client(opts ...kgo.Opt) (*kgo.Client, error) {
	file, err := c.Resolve()
	if err != nil {
		return nil, err
	}
	seeds, err := SeedBrokers(c.Servers)
	if err != nil {
		return nil, err
	}
	failover := client.NewFailover(seeds, c.dialer(file, seeds))
	base := []kgo.Opt{
		kgo.SeedBrokers(failover.Live(c.Timeout / shareOfTimeout)...),
		kgo.ClientID(cmp.Or(c.override("client.id"), "ottla-cli")),
		kgo.Rack(c.override("client.rack")),
		kgo.RequestTimeoutOverhead(min(c.Timeout, maxRequestOverhead)),
		kgo.RetryTimeout(c.Timeout),
		kgo.MetadataMinAge(250 * time.Millisecond), // discover new topics quickly
		kgo.WithHooks(c, &c.Repeats),
		kgo.OnRebootstrapRequired(c.onMisrouted),
		client.RefreshOnFailure(),
	}
	dial := []kgo.Opt{kgo.Dialer(failover.Dial)}
	return kgo.NewClient(slices.Concat(base, file.opts, dial, opts)...)
}

// override returns the last value that -X gives to any of the names of one property, or "".
func (c *Cluster) override(names ...string) (value string) {
	for _, pair := range c.Overrides {
		if key, v, _ := strings.Cut(pair, "="); slices.Contains(names, strings.TrimSpace(key)) {
			value = strings.TrimSpace(v)
		}
	}
	return value
}

// Take is like override, and marks the property as used. It must precede the first client.
func (c *Cluster) Take(names ...string) string {
	c.taken = append(c.taken, names...)
	return c.override(names...)
}

// SeedBrokers parses a list of bootstrap addresses. Like Kafka's clients, it allows surrounding
// spaces and a listener name prefix, as in PLAINTEXT://host:9092.
func SeedBrokers(list string) (seeds []string, err error) {
	for _, seed := range strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' || r == '\t' }) {
		if _, address, ok := strings.Cut(seed, "://"); ok {
			seed = strings.TrimSuffix(address, "/")
		}
		if seed != "" {
			seeds = append(seeds, seed)
		}
	}
	if len(seeds) == 0 {
		return nil, UsageErrorf("no bootstrap server in %q: expected host:port", list)
	}
	return seeds, nil
}

func (c *Cluster) warn(format string, a ...any) {
	if c.Stderr != nil {
		Warning(c.Stderr(), format, a...)
	}
}

// WithClient calls f with a new client and a context that expires after the request timeout.
func (c *Cluster) WithClient(ctx context.Context, f func(context.Context, *kgo.Client) error) error {
	client, err := c.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	return c.Explain(f(ctx, client))
}

// WithKadm is like WithClient, but passes a kadm client.
func (c *Cluster) WithKadm(ctx context.Context, f func(context.Context, *kadm.Client) error) error {
	return c.WithClient(ctx, func(ctx context.Context, client *kgo.Client) error {
		return f(ctx, kadm.NewClient(client))
	})
}

// CompleteTopics returns a shell completion function for topic names.
func (c *Cluster) CompleteTopics(most int) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if most > 0 && len(args) >= most {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		c.Timeout = min(c.Timeout, 2*time.Second) // keep shell completion responsive
		var names []string
		_ = c.WithKadm(cmd.Context(), func(ctx context.Context, adm *kadm.Client) error {
			topics, err := adm.ListTopics(ctx)
			for _, name := range topics.Names() {
				if strings.HasPrefix(name, prefix) && !slices.Contains(args, name) {
					names = append(names, name)
				}
			}
			return err
		})
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}

// WithAdmin calls f with a client of package admin, which applies the timeout to each step.
func (c *Cluster) WithAdmin(ctx context.Context, f func(context.Context, *admin.Client) error) error {
	client, err := c.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	return c.Explain(f(ctx, c.Admin(client)))
}

// RunAdmin returns the RunE of a command that does all its work within WithAdmin.
func (c *Cluster) RunAdmin(
	f func(ctx context.Context, a *admin.Client, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return c.WithAdmin(cmd.Context(), func(ctx context.Context, a *admin.Client) error { return f(ctx, a, args) })
	}
}

// Admin wraps a client of c.
func (c *Cluster) Admin(client *kgo.Client) *admin.Client {
	return admin.New(client, admin.Options{Timeout: c.Timeout, Annotate: c.Explain, Repeats: &c.Repeats})
}

// WithHealth is like WithState, but the state includes the conditions of the nodes.
func (c *Cluster) WithHealth(ctx context.Context, f func(context.Context, *admin.Client, *admin.Cluster) error) error {
	return WithRead(ctx, c, (*admin.Client).InspectCluster, f)
}

// WithState is WithAdmin for commands that start by reading the cluster state.
func (c *Cluster) WithState(ctx context.Context, f func(context.Context, *admin.Client, *admin.Cluster) error) error {
	return WithRead(ctx, c, (*admin.Client).DescribeCluster, f)
}

// WithRead is WithAdmin for a command that starts with read, whose result f gets.
func WithRead[T any](
	ctx context.Context, c *Cluster, read func(*admin.Client, context.Context) (T, error),
	f func(context.Context, *admin.Client, T) error,
) error {
	return c.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		result, err := read(a, ctx)
		if err != nil {
			return err
		}
		return f(ctx, a, result)
	})
}

// DefaultServer is the default bootstrap server.
const DefaultServer = "127.0.0.1:9092"
