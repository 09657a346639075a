package cli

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

// serversEnv is the environment variable that sets the default of --bootstrap-server.
const serversEnv = "OTTLA_BOOTSTRAP_SERVER"

// configEnv is the environment variable that sets the default of --command-config.
const configEnv = "OTTLA_COMMAND_CONFIG"

// profileEnv is the environment variable that sets the default of --profile.
const profileEnv = "OTTLA_PROFILE"

const defaultTimeout = 15 * time.Second

// maxRequestOverhead is the longest timeout of a single request that franz-go accepts.
const maxRequestOverhead = 15 * time.Minute

// maxRequestBytes is large enough for the largest record that `ottla produce` accepts.
const maxRequestBytes = textfile.DefaultMaxRecord + 1<<20

// cluster holds the connection settings of a command and creates its Kafka clients.
type cluster struct {
	servers   string
	timeout   time.Duration
	config    string   // path of a Kafka client properties file; "" for none
	configDir string   // base directory for relative paths in that file; "" is the working directory
	overrides []string // key=value, from -X; they override the file
	taken     []string // the keys of overrides that the command uses in addition to those of a connection
	profile   string   // name of the profile that supplies servers and config; "" for none

	// isSet reports whether a flag or its environment variable is set. It is nil if the cluster has
	// no flags, in which case only the fields above are used.
	isSet func(flag string) bool
	// changed is like isSet, but ignores the environment.
	changed func(flag string) bool

	stderr func() io.Writer // for warnings; nil discards them
	warned sync.Once        // a command may create several clients

	// network returns Host.Dial. It may be nil.
	network func() client.Dial
	repeats admin.Repeats

	unreachable atomic.Pointer[admin.UnreachableError] // the most recent connection failure
	suspect     atomic.Pointer[string]                 // the address of the last failed connection that was not probed yet
	resolved    atomic.Pointer[clientConfig]           // the settings of the most recent client
}

// flags adds the connection flags to cmd and its subcommands.
func (c *cluster) flags(cmd *cobra.Command) {
	c.selectionFlags(cmd)
	flags := cmd.PersistentFlags()
	flags.StringVar(
		&c.config,
		"command-config",
		os.Getenv(configEnv),
		"Kafka client properties `file` with TLS and SASL settings (environment: "+configEnv+")",
	)
	flags.StringArrayVarP(
		&c.overrides,
		"command-property",
		"X",
		nil,
		"client property, as `key=value`, with Kafka's or librdkafka's name (may be repeated)",
	)
	flags.DurationVar(&c.timeout, "timeout", defaultTimeout, "maximum `time` for a request, including connecting")
}

// selectionFlags adds the flags that name a cluster.
func (c *cluster) selectionFlags(cmd *cobra.Command) {
	flags := cmd.PersistentFlags()
	flags.StringVarP(
		&c.servers,
		"bootstrap-server",
		"b",
		cmp.Or(os.Getenv(serversEnv), defaultServer),
		"bootstrap brokers, as `host:port`,… (environment: "+serversEnv+")",
	)
	flags.StringVar(
		&c.profile,
		"profile",
		os.Getenv(profileEnv),
		"`name` of a connection profile; see 'ottla profile' (environment: "+profileEnv+")",
	)
	env := map[string]string{"bootstrap-server": serversEnv, "command-config": configEnv, "profile": profileEnv}
	c.stderr = cmd.ErrOrStderr
	c.network = func() client.Dial { return dialOf(cmd.Root().Context()) }
	c.changed = flags.Changed
	c.isSet = func(flag string) bool { return flags.Changed(flag) || os.Getenv(env[flag]) != "" }
	_ = cmd.RegisterFlagCompletionFunc("profile", completeProfiles(-1))
}

// resolve sets c.servers from the flags, the profile and the client properties file, and returns
// the settings in that file.
func (c *cluster) resolve() (*clientConfig, error) {
	overrides, err := parseOverrides(c.overrides)
	if err != nil {
		return nil, err
	}
	named := c.isSet == nil || c.isSet("bootstrap-server")
	servers := cmp.Or(overrides["bootstrap.servers"], overrides["metadata.broker.list"])
	if servers != "" && (c.changed == nil || !c.changed("bootstrap-server")) {
		c.servers = servers
		named = true
	}
	if c.isSet != nil && !c.isSet("command-config") && (c.isSet("profile") || !named) {
		p, err := findProfile(c.profile)
		if err != nil {
			return nil, err
		}
		if p.Config != "" && isMissing(p.Config) {
			return nil, fmt.Errorf("the profile's file %s does not exist\nIf it has moved, save the profile again "+
				"with `ottla init DIR` or `ottla profile add`", p.Config)
		}
		c.config = p.Config
		c.configDir = p.Dir
		if !named && p.Servers != "" {
			c.servers = p.Servers
			named = true
		}
	}
	file := &clientConfig{}
	if c.config != "" || len(overrides) > 0 {
		p, err := readClientConfig(c.config, c.configDir, overrides)
		if err != nil {
			return nil, err
		}
		file = p
		if p.servers != "" && !named {
			c.servers = p.servers
			named = true
		}
		if !named && c.config != "" && c.isSet("profile") { // --command-config overrides only the profile's properties file
			found, err := findProfile(c.profile)
			if err != nil {
				return nil, err
			}
			c.servers = cmp.Or(found.Servers, c.servers)
			named = found.Servers != ""
		}
		if !named && p.lostServers { // falling back to the default address could reach the wrong cluster
			return nil, fmt.Errorf(
				"%s\nno bootstrap server is specified: set bootstrap.servers in the file, or use --bootstrap-server",
				strings.Join(p.warnings, "\n"),
			)
		}
		c.warned.Do(func() {
			for _, w := range p.warnings {
				c.warn("%s (connecting to %s)", w, c.servers)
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
func (c *cluster) Resolved() *clientConfig { return c.resolved.Load() }

// Unreachable returns the most recent connection failure, or nil.
func (c *cluster) Unreachable() *admin.UnreachableError { return c.unreachable.Load() }

// client creates a Kafka client, which connects on its first request. Of several bootstrap servers,
// it gets those that respond.
func (c *cluster) client(opts ...kgo.Opt) (*kgo.Client, error) {
	file, err := c.resolve()
	if err != nil {
		return nil, err
	}
	seeds, err := seedBrokers(c.servers)
	if err != nil {
		return nil, err
	}
	failover := client.NewFailover(seeds, c.dialer(file, seeds))
	base := []kgo.Opt{
		kgo.SeedBrokers(failover.Live(c.timeout / shareOfTimeout)...),
		kgo.ClientID(cmp.Or(c.override("client.id"), "ottla-cli")),
		kgo.Rack(c.override("client.rack")),
		kgo.RequestTimeoutOverhead(min(c.timeout, maxRequestOverhead)),
		kgo.RetryTimeout(c.timeout),
		kgo.MetadataMinAge(250 * time.Millisecond), // discover new topics quickly
		kgo.WithHooks(c, &c.repeats),
		client.RefreshOnFailure(),
	}
	dial := []kgo.Opt{kgo.Dialer(failover.Dial)}
	return kgo.NewClient(slices.Concat(base, file.opts, dial, opts)...)
}

// override returns the last value that -X gives to any of the names of one property, or "".
func (c *cluster) override(names ...string) (value string) {
	for _, pair := range c.overrides {
		if key, v, _ := strings.Cut(pair, "="); slices.Contains(names, strings.TrimSpace(key)) {
			value = strings.TrimSpace(v)
		}
	}
	return value
}

// take is like override, and marks the property as used. It must precede the first client.
func (c *cluster) take(names ...string) string {
	c.taken = append(c.taken, names...)
	return c.override(names...)
}

// seedBrokers parses a list of bootstrap addresses. Like Kafka's clients, it allows surrounding
// spaces and a listener name prefix, as in PLAINTEXT://host:9092.
func seedBrokers(list string) (seeds []string, err error) {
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

// warning prints a non-fatal problem to w.
func warning(w io.Writer, format string, a ...any) {
	fmt.Fprintf(w, "ottla: warning: %s\n", fmt.Sprintf(format, a...))
}

func (c *cluster) warn(format string, a ...any) {
	if c.stderr != nil {
		warning(c.stderr(), format, a...)
	}
}

// withClient calls f with a new client and a context that expires after the request timeout.
func (c *cluster) withClient(ctx context.Context, f func(context.Context, *kgo.Client) error) error {
	client, err := c.client()
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return c.explain(f(ctx, client))
}

// withKadm is like withClient, but passes a kadm client.
func (c *cluster) withKadm(ctx context.Context, f func(context.Context, *kadm.Client) error) error {
	return c.withClient(ctx, func(ctx context.Context, client *kgo.Client) error {
		return f(ctx, kadm.NewClient(client))
	})
}

// completeTopics returns a shell completion function for topic names.
func (c *cluster) completeTopics(most int) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if most > 0 && len(args) >= most {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		c.timeout = min(c.timeout, 2*time.Second) // keep shell completion responsive
		var names []string
		_ = c.withKadm(cmd.Context(), func(ctx context.Context, adm *kadm.Client) error {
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

// withAdmin calls f with a client of package admin, which applies the timeout to each step.
func (c *cluster) withAdmin(ctx context.Context, f func(context.Context, *admin.Client) error) error {
	client, err := c.client()
	if err != nil {
		return err
	}
	defer client.Close()
	return c.explain(f(ctx, c.admin(client)))
}

// admin wraps a client of c.
func (c *cluster) admin(client *kgo.Client) *admin.Client {
	return admin.New(client, admin.Options{Timeout: c.timeout, Annotate: c.explain, Repeats: &c.repeats})
}

// withHealth is like withState, but the state includes the conditions of the nodes.
func (c *cluster) withHealth(ctx context.Context, f func(context.Context, *admin.Client, *admin.Cluster) error) error {
	return c.withAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		s, err := a.InspectCluster(ctx)
		if err != nil {
			return err
		}
		return f(ctx, a, s)
	})
}

// withState is withAdmin for commands that start by reading the cluster state.
func (c *cluster) withState(ctx context.Context, f func(context.Context, *admin.Client, *admin.Cluster) error) error {
	return c.withAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
		s, err := a.DescribeCluster(ctx)
		if err != nil {
			return err
		}
		return f(ctx, a, s)
	})
}
