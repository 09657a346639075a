package services

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	urlEnv      = "OTTLA_CONNECT_URL"
	passwordEnv = "OTTLA_CONNECT_PASSWORD" //nolint:gosec // the name of a variable
	configEnv   = "OTTLA_COMMAND_CONFIG"
	// idleTimeout is shorter than that of a Java worker, 30 seconds.
	idleTimeout = 20 * time.Second
)

// peer describes the server in defaults and error messages.
type peer struct {
	name, address, flag, variable, start string

	// clusterID returns the ID of the server's cluster, or "" if it may serve any.
	clusterID func(context.Context, restclient.Call) (string, error)
	// isShared reports whether a cluster may use the server of another one. It is nil if none may.
	isShared func(context.Context, *kgo.Client) (bool, error)
}

func workerPeer(flag string) peer {
	return peer{
		name:     "worker",
		address:  cli.DefaultConnectAddress,
		flag:     flag,
		variable: urlEnv,
		start:    "ottla connect worker",
		clusterID: func(ctx context.Context, call restclient.Call) (string, error) {
			return restclient.Connect{Call: call}.ClusterID(ctx)
		},
	}
}

func (p peer) client(e cli.Endpoint) *rest {
	return &rest{url: e.URL, config: e.CommandConfig, timeout: e.Timeout, peer: p, cluster: e.Cluster}
}

// rest is a command's way to a Connect worker or a schema registry. It adds the flags, the check of the default
// address and the advice in errors to package restclient.
type rest struct {
	url, user, config string
	timeout           time.Duration
	peer              peer
	cluster           cli.WithCluster // may be nil
	clusterTimeout    time.Duration   // for a cluster from clusterFlags
	checked           atomic.Bool     // checkDefault has accepted the server

	// These are set by open.
	base      *url.URL // without credentials
	transport http.RoundTripper
	login     *url.Userinfo // sent with every request
	fallback  *url.Userinfo // from --command-config; sent only if the server requires a password
}

func restFlags(cmd *cobra.Command) *rest {
	c := &rest{url: os.Getenv(urlEnv), peer: workerPeer("--url")}
	flags := cmd.Flags()
	// The variable is not the flag's default, because the help would print a password in it.
	flags.Func(
		"url",
		"`URL` of a worker's REST interface (default http://127.0.0.1:8083; environment: "+urlEnv+")",
		func(url string) error {
			c.url = url
			return nil
		},
	)
	flags.StringVar(&c.user, "user", "", "user `name` for HTTP Basic authentication, with the password in "+passwordEnv)
	c.clusterFlags(cmd)
	flags.DurationVar(
		&c.timeout, "timeout", 100*time.Second, "maximum `time` for a request; validating a config can take long",
	)
	return c
}

func (c *rest) clusterFlags(cmd *cobra.Command) {
	c.clusterTimeout = optionalClusterTimeout
	c.cluster = cli.ClusterFlags(cmd, &c.config, &c.clusterTimeout)
	cmd.Flags().StringVar(
		&c.config,
		"command-config",
		os.Getenv(configEnv),
		"Kafka client properties `file` with the TLS settings, user name and password (environment: "+configEnv+")",
	)
}

func (c *rest) connect() restclient.Connect   { return restclient.Connect{Call: c.do} }
func (c *rest) registry() restclient.Registry { return restclient.Registry{Call: c.do} }

func (c *rest) open() error {
	text := cmp.Or(c.url, c.peer.address)
	if !strings.Contains(text, "://") {
		text = "http://" + text
	}
	base, err := url.Parse(strings.TrimRight(text, "/"))
	if err != nil || base.Host == "" || base.Scheme != "http" && base.Scheme != "https" {
		return cli.UsageErrorf("invalid URL: expected http://host:port or https://host:port")
	}
	c.login = base.User
	base.User = nil
	if c.user != "" {
		if os.Getenv(passwordEnv) == "" {
			return cli.UsageErrorf("--user requires the password in the environment variable %s", passwordEnv)
		}
		c.login = url.UserPassword(c.user, os.Getenv(passwordEnv))
	}
	options := httptransport.Options{Proxy: httptransport.FromEnvironment, IdleTimeout: idleTimeout}
	if c.config != "" {
		props, err := cli.ClientProperties(c.config)
		if err != nil {
			return err
		}
		trust, err := cert.FollowHTTPS(vfs.OS(), props)
		if err != nil {
			return fmt.Errorf("--command-config %s: %w", c.config, err)
		}
		options.TLS = trust
		// The password of the cluster must not cross the network unencrypted by accident.
		private := base.Scheme == "https" || base.Hostname() == "localhost" || net.ParseIP(base.Hostname()).IsLoopback()
		if m, err := config.ParseJAAS(props["sasl.jaas.config"]); err == nil && private && m.Options["username"] != "" {
			c.fallback = url.UserPassword(m.Options["username"], m.Options["password"])
		}
	}
	c.base = base
	c.transport = httptransport.New(options)
	return nil
}

// do is a restclient.Call.
func (c *rest) do(ctx context.Context, method, path string, body, result any) (http.Header, error) {
	if err := c.checkDefault(ctx); err != nil {
		return nil, err
	}
	return c.exchange(ctx, method, path, body, result)
}

// exchange is do for a server of any cluster.
func (c *rest) exchange(ctx context.Context, method, path string, body, result any) (http.Header, error) {
	if c.transport == nil {
		if err := c.open(); err != nil {
			return nil, err
		}
	}
	server := restclient.Endpoint{URL: c.base.String(), Transport: c.transport, Timeout: c.timeout, Login: c.login}
	header, err := server.Call(ctx, method, path, body, result)
	if restclient.Status(err) == http.StatusUnauthorized && c.login == nil && c.fallback != nil {
		c.login = c.fallback
		server.Login = c.fallback
		header, err = server.Call(ctx, method, path, body, result)
	}
	if response, ok := errors.AsType[*restclient.Error](err); ok {
		return header, response.Reword(c.describe(response))
	}
	return header, c.explain(err)
}

// explain adds advice to the error of a request without a response. err may be nil.
func (c *rest) explain(err error) error {
	var op *net.OpError
	switch {
	case errors.As(err, &op) && op.Op == "dial":
		return fmt.Errorf(
			"cannot reach %s: %w\nIs the %s running? Start one with `%s`, or specify another address with %s", c.base,
			op.Err, c.peer.name, c.peer.start, c.peer.flag,
		)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fmt.Errorf(
			"the certificate of %s is signed by an unknown authority: add the CA to ssl.truststore.location in --command-config",
			c.base,
		)
	case os.IsTimeout(err):
		return fmt.Errorf(
			"no response from %s within %v; the request may still take effect. Increase --timeout to wait longer",
			c.base,
			c.timeout,
		)
	}
	return err
}

func (c *rest) describe(e *restclient.Error) string {
	if e.Malformed != nil {
		return fmt.Sprintf("unexpected response from %s; is it the REST interface of a %s?", c.base, c.peer.name)
	}
	message := e.Message
	if message == "" {
		message = fmt.Sprintf("%s responded with %v", c.base, e)
	}
	if e.Status == http.StatusUnauthorized && c.login == nil {
		message += "\nAdd user:password@ to the URL, or use --command-config with an https or loopback URL"
	}
	return escapeLines(message)
}

// escapeLines escapes the control characters in a server's message, except for line ends and tabs.
// All else stays as it is, so that a fix can be pasted.
func escapeLines(text string) string {
	var out strings.Builder
	for _, r := range text {
		if r == '\n' || r == '\t' {
			out.WriteRune(r)
		} else {
			out.WriteString(output.Escape(string(r)))
		}
	}
	return out.String()
}
