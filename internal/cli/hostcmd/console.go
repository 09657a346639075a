package hostcmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/netip"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/console"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/host"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/build"
	"ottla.dev/ottla/internal/sys/vfs"
)

const oidcSecretEnv = "OTTLA_OIDC_CLIENT_SECRET" //nolint:gosec // the name of a variable

const consoleLong = `Serves the web console for any Kafka cluster, until SIGTERM or Ctrl-C. An Ottla node serves the same
pages on its HTTP listener, with charts of bytes and latency in addition.

Without --login, the console has the rights of --command-config. If that has credentials, the
console listens only on a loopback address, and the address that it prints contains a secret key.

With --login, each user logs in with a password of the cluster, or with OpenID Connect, and has
only that user's rights. The cluster's address must be a SASL listener, and --keystore is required.`

// Console holds the flags of `ottla console`, and the configuration that results from them.
type Console struct {
	*command.Connection
	listen, keystore, connect, registry string
	login                               bool
	oidc                                web.OIDC
	Config                              web.Config
}

// NewConsole returns `ottla console`.
func NewConsole(h command.Host) *cobra.Command {
	f := new(Console)
	cmd := &cobra.Command{
		Use:   "console",
		Short: "Serve the web console for any Kafka cluster",
		Long:  consoleLong,
		Args:  command.Arguments(0, 0),
		Example: "  ottla console -b kafka.example.com:9092\n  ottla console --profile production --read-only\n" +
			"  ottla console --profile production --login --listen :8443 --keystore console.pem",
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd.Context(), h) },
	}
	f.Connection = command.ConnectionFlags(cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.listen, "listen", "127.0.0.1:8090", "`address` of the console")
	flags.StringVar(&f.keystore, "keystore", "", "PEM `file` with the private key and certificate chain for HTTPS")
	flags.StringSliceVar(&f.Config.Hosts, "allowed-hosts", nil,
		"host `names` under which browsers may open the console, in addition to IP addresses and localhost")
	flags.StringVar(&f.Config.Prefix, "path-prefix", "", "`path` under which browsers open the console, such as /kafka")
	flags.StringVar(&f.Config.Name, "cluster-name", "",
		"`name` of the cluster in the header and in confirmations (default: its address)")
	flags.BoolVar(&f.Config.ReadOnly, "read-only", false, "reject all changes")
	flags.BoolVar(&f.Config.NoExport, "no-export", false, "offer no downloads of records or query results")
	flags.StringVar(&f.connect, "connect-url", "",
		"`URL` of a Connect worker (environment: "+serviceaddr.ConnectURLEnv+")")
	flags.StringVar(&f.registry, "registry", "", "`URL` of a schema registry (environment: OTTLA_REGISTRY_URL)")
	flags.BoolVar(&f.login, "login", false, "require each user to log in")
	flags.StringVar(&f.oidc.Issuer, "oidc-issuer", "", "`URL` of an OpenID Connect provider, for --login")
	flags.StringVar(&f.oidc.ClientID, "oidc-client-id", "",
		"client `ID` at the provider, with the secret, if any, in "+oidcSecretEnv)
	flags.StringSliceVar(&f.oidc.Scopes, "oidc-scopes", []string{"openid"}, "`scopes` of the access token")
	return cmd
}

func (f *Console) run(ctx context.Context, h command.Host) error {
	props := host.Properties{}
	if err := f.Apply(props, ""); err != nil {
		return err
	}
	f.Config.Log = slog.New(slog.NewTextHandler(h.Err, nil))
	if err := f.Configure(ctx, props); err != nil {
		return err
	}
	server := console.New(f.Config)
	defer server.Close()
	if err := server.CheckPrefix(); err != nil {
		return command.UsageErrorf("--path-prefix: %v", err)
	}
	listen := httpauth.Config{Listeners: []string{"http://" + f.listen}, FS: vfs.OS(), Log: f.Config.Log}
	if f.keystore != "" {
		listen.Listeners[0] = "https://" + f.listen
		listen.SSL = map[string]string{"ssl.keystore.type": "PEM", "ssl.keystore.location": f.keystore}
	}
	listener, err := httpauth.Listen(listen)
	if err != nil {
		return err
	}
	defer func() {
		server.Close() // the listener would wait for its streams
		stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), host.DrainTimeout)
		defer cancel()
		_ = listener.Close(stop) // requests that are still running have been cancelled
	}()
	_, bound, _ := strings.Cut(listener.URLs()[0], "://")
	at, _ := netip.ParseAddrPort(bound) // a bound address is valid
	address := host.BrowserURL(at, f.keystore != "", f.Config.Prefix)
	if f.Config.Key != "" {
		address += "?key=" + f.Config.Key
		if !at.Addr().IsLoopback() {
			return command.UsageErrorf(
				"--listen %s would share your credentials with the network: use a loopback address, or --login",
				f.listen)
		}
	}
	if !f.login {
		if _, err := (&Flags{Connection: f.Connection}).Reach(ctx, h, props); err != nil {
			return err
		}
	}
	listener.ServePages(server)
	fmt.Fprintf(h.Out, "ottla %s\n\n  cluster     %s\n  console     %s\n", build.Name(), f.Config.Cluster, address)
	if !f.login && !at.Addr().IsLoopback() {
		fmt.Fprintf(h.Out, "\nWARNING: %s.\n", host.OpenConsoleWarning(at, f.Config.ReadOnly))
	}
	fmt.Fprintln(h.Out, "\nOpen the console in a browser. Stop with Ctrl-C.")
	select {
	case <-ctx.Done():
		return nil
	case err := <-listener.Failed():
		return err
	}
}

// Configure completes f.cfg from the client properties.
func (f *Console) Configure(ctx context.Context, props host.Properties) (err error) {
	cfg := &f.Config
	protocol := strings.ToUpper(props["security.protocol"])
	cfg.Cluster = props["bootstrap.servers"]
	cfg.Flags = []string{"-b", props["bootstrap.servers"]}
	if protocol != "" && protocol != "PLAINTEXT" {
		cfg.Flags = append(cfg.Flags, "--command-config", "client.properties")
	}
	machine, _ := os.Hostname()
	cfg.Hosts = append(cfg.Hosts, machine, f.listen[:max(0, strings.LastIndexByte(f.listen, ':'))])
	transport := maps.Clone(props)
	switch {
	case f.login && !config.UsesSASL(protocol):
		return command.UsageErrorf(
			"--login requires a SASL listener: set security.protocol to SASL_SSL or SASL_PLAINTEXT in --command-config")
	case f.login && f.keystore == "":
		return command.UsageErrorf("--login requires TLS: set --keystore")
	case f.login:
		transport["security.protocol"] = strings.TrimPrefix(protocol, "SASL_") // without the file's credentials
		if cfg.Login, err = f.logins(props["sasl.mechanism"]); err != nil {
			return err
		}
	case f.oidc.Issuer != "":
		return command.UsageErrorf("--oidc-issuer requires --login")
	case host.RestrictionOf(nil, props) != host.Unrestricted:
		cfg.Key = rand.Text()
	}
	if cfg.Options, err = client.Options(transport, vfs.OS()); err != nil {
		return err
	}
	cfg.Options = append(cfg.Options, kgo.SeedBrokers(client.Servers(props["bootstrap.servers"])...))
	var connectErr, registryErr error
	cfg.Connect, connectErr = f.service(ctx,
		rest.WorkerPeer("--connect").Client(f.Endpoint(f.connect, serviceaddr.ConnectURLEnv)))
	cfg.Registry, registryErr = f.service(ctx, rest.RegistryClient(f.Endpoint(f.registry, serviceaddr.RegistryURLEnv)))
	return errors.Join(connectErr, registryErr)
}

func (f *Console) logins(mechanism string) (*web.Login, error) {
	login := &web.Login{Mechanisms: []string{config.ScramSHA256, config.ScramSHA512}}
	switch strings.ToUpper(mechanism) {
	case config.Plain: // otherwise never, because it reveals the password
		login.Mechanisms = append(login.Mechanisms, config.Plain)
	case config.OAuthBearer:
		if f.oidc.Issuer != "" {
			login.Mechanisms = nil
		}
	}
	if f.oidc.Issuer == "" {
		return login, nil
	}
	f.oidc.ClientSecret = os.Getenv(oidcSecretEnv)
	login.OIDC = &f.oidc
	return login, f.oidc.Check()
}

// service returns the REST interface at an endpoint, or nil if it has no URL.
func (f *Console) service(ctx context.Context, c *rest.Client) (*web.Service, error) {
	if c.Endpoint().URL == "" {
		return nil, nil //nolint:nilnil // no service is a valid setting
	}
	if err := c.Locate(ctx); err != nil {
		return nil, err
	}
	if f.login && !c.IsPrivate() {
		return nil, command.UsageErrorf("%s would receive users' passwords unencrypted: use an https or loopback URL",
			c.Base)
	}
	transport, _ := c.Transport.(*http.Transport)
	certificate := transport.TLSClientConfig != nil && transport.TLSClientConfig.GetClientCertificate != nil
	if !f.login && (c.Login != nil || c.Fallback() != nil || certificate) {
		f.Config.Key = cmp.Or(f.Config.Key, rand.Text())
	}
	return &web.Service{URL: c.Base.String(), Transport: c.Transport, Login: cmp.Or(c.Login, c.Fallback())}, nil
}
