package command

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/config"
)

// ErrDefaultAddress means that the service at a default address is, or may be, that of another cluster.
var ErrDefaultAddress = errors.New("cannot use the default address")

// ErrReportedAddress is added to the error of a service that the cluster has, but that the command cannot reach.
var ErrReportedAddress = errors.New("the address is the one that the cluster reports")

// locateTimeout limits the time for which a silent broker delays the search for a service.
const locateTimeout = 5 * time.Second

// Endpoint is a REST interface that a command uses in addition to the cluster. Its address is the first of these:
//
//  1. the command's flag,
//  2. the environment variable,
//  3. the profile's URL,
//  4. for a registry, schema.registry.url in the client properties,
//  5. what the nodes report, which Locate returns,
//  6. the default address on this machine.
type Endpoint struct {
	// URL is from 1 to 3, and may be a list. Commands for which the service is optional leave it out if this is "".
	URL           string
	CommandConfig string // a client properties file with TLS settings and a password; "" for none
	Timeout       time.Duration
	Cluster       WithCluster // to which the service at the default address must belong; nil for any
	// Locate returns no URLs if the cluster cannot be asked. It may be nil.
	Locate func(ctx context.Context, service string) admin.ServiceLocation

	isRegistry bool
	profile    Profile
	trusted    []string // the URLs that are known to belong to the profile's cluster
}

// NamedURLs returns the URLs that are known without a request to the cluster.
func (e Endpoint) NamedURLs() []string {
	if e.URL != "" || !e.isRegistry {
		return splitURLs(e.URL)
	}
	props, _ := e.properties() // ClientProperties reports the error
	return splitURLs(props[clientfile.RegistryURL])
}

// splitURLs splits a list at each comma that a scheme follows. Another comma may be part of a password.
func splitURLs(list string) []string {
	if list == "" {
		return nil
	}
	return strings.Split(regexp.MustCompile(`,\s*(https?://)`).ReplaceAllString(list, "\n$1"), "\n")
}

// Trust lets ClientProperties return the profile's credentials for URLs that the cluster has reported.
func (e *Endpoint) Trust(urls []string) { e.trusted = slices.Concat(e.trusted, urls) }

func (e Endpoint) properties() (map[string]string, error) {
	from := e.profile
	if e.CommandConfig != "" {
		from = Profile{Config: e.CommandConfig}
	}
	if from.Config == "" {
		return map[string]string{}, nil
	}
	file, err := ReadClientConfig(from.Config, from.Dir, nil)
	if err != nil {
		return nil, err
	}
	return file.Props, nil
}

// ClientProperties returns the TLS settings and the login for a server, either of which may be nil.
//
// The file of a profile is for one cluster, and the default profile applies without being named. Its password must not
// go to whatever --registry names, so the server has to be known as that cluster's, or be on a broker's host with HTTPS.
func (e Endpoint) ClientProperties(address string) (map[string]string, *url.Userinfo, error) {
	props, err := e.properties()
	isInFile := e.isRegistry && slices.Contains(splitURLs(props[clientfile.RegistryURL]), address)
	isOfCluster := isInFile || slices.Contains(e.trusted, address) ||
		isHTTPSOnBroker(address, cmp.Or(e.profile.Servers, props["bootstrap.servers"]))
	if e.CommandConfig == "" && !isOfCluster {
		return nil, nil, nil
	}
	if user, password, ok := strings.Cut(props[clientfile.RegistryLogin], ":"); ok && isInFile {
		return props, url.UserPassword(user, password), nil
	}
	if m, invalid := config.ParseJAAS(props["sasl.jaas.config"]); invalid == nil && m.Options["username"] != "" {
		return props, url.UserPassword(m.Options["username"], m.Options["password"]), nil
	}
	return props, nil, err
}

func isHTTPSOnBroker(address, servers string) bool {
	u, err := url.Parse(address)
	seeds, _ := SeedBrokers(servers) // an empty list has no such host
	return err == nil && u.Scheme == "https" && slices.ContainsFunc(seeds, func(seed string) bool {
		host, _, _ := net.SplitHostPort(seed)
		return strings.EqualFold(host, u.Hostname())
	})
}

// WithCluster calls f with a client of the cluster that a command is for. If there is none, it does nothing.
type WithCluster func(ctx context.Context, f func(context.Context, *kgo.Client) error) error

// Locate is an Endpoint.Locate that asks this cluster.
func (with WithCluster) Locate(ctx context.Context, service string) (found admin.ServiceLocation) {
	// The services can be used without access to the brokers, so an error only means that the default address is next.
	_ = with(ctx, func(ctx context.Context, cl *kgo.Client) error {
		found, _ = admin.New(cl, admin.Options{Timeout: locateTimeout}).LocateService(ctx, service)
		return nil
	})
	return found
}

// Endpoint returns the Endpoint of the service that has the environment variable. flag is "" if it is not set.
func (c *Cluster) Endpoint(flag, variable string) Endpoint {
	e := Endpoint{
		Timeout:    c.Timeout,
		Cluster:    c.WithClient,
		Locate:     WithCluster(c.WithClient).Locate,
		isRegistry: variable == serviceaddr.RegistryURLEnv,
		profile:    c.selectedProfile(),
	}
	if c.isSet != nil && c.isSet("command-config") {
		e.CommandConfig = c.Config
	}
	saved := e.profile.ConnectURL
	if e.isRegistry {
		saved = e.profile.RegistryURL
	}
	e.URL = cmp.Or(flag, os.Getenv(variable), saved)
	e.Trust(splitURLs(saved))
	return e
}

// selectedProfile returns the profile that the command names or, if it names no cluster at all, the default profile.
func (c *Cluster) selectedProfile() Profile {
	if c.isSet == nil {
		return Profile{}
	}
	namesCluster := c.isSet("bootstrap-server") || c.isSet("command-config") ||
		c.override("bootstrap.servers", "metadata.broker.list") != ""
	if namesCluster && !c.isSet("profile") {
		return Profile{}
	}
	found, _ := FindProfile(c.profile) // Resolve reports the error
	return found
}

// ClusterFlags adds --bootstrap-server and --profile to a command that needs only a REST interface, and has its own
// --command-config. Such a command must work without access to the brokers, and its environment may be meant for other
// commands. So the only error of Endpoint.Cluster is an ErrDefaultAddress for a cluster that one of the two flags names.
// The result is like Connection.Endpoint.
func ClusterFlags(cmd *cobra.Command, commandConfig *string, timeout *time.Duration) func(string, string) Endpoint {
	c := &Cluster{}
	c.selectionFlags(cmd)
	c.Stderr = nil // the file need not have been written for a Kafka client
	isSet := c.isSet
	c.isSet = func(flag string) bool { return isSet(flag) || cmd.Flags().Changed(flag) }
	check := func(ctx context.Context, f func(context.Context, *kgo.Client) error) error {
		err := c.withNamed(ctx, f)
		isMismatch := errors.Is(err, ErrDefaultAddress)
		byFlag := c.Changed("bootstrap-server") || c.Changed("profile")
		switch {
		case isMismatch && byFlag:
			return err
		case isMismatch:
			Warning(cmd.ErrOrStderr(), "%v", err)
		case err != nil && byFlag:
			Warning(cmd.ErrOrStderr(), "using the default address without checking its cluster: %v", err)
		}
		return nil
	}
	return func(flag, variable string) Endpoint {
		c.Config = *commandConfig
		c.Timeout = *timeout
		e := c.Endpoint(flag, variable)
		e.Cluster = check
		e.Locate = WithCluster(c.withNamed).Locate
		return e
	}
}

// withNamed calls f if a flag, a variable, a profile or a file names a cluster. Unlike WithClient, it spends no time
// on diagnosing an error.
func (c *Cluster) withNamed(ctx context.Context, f func(context.Context, *kgo.Client) error) error {
	file, err := c.Resolve()
	if err != nil || !file.named {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	client, err := c.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	return f(ctx, client)
}
