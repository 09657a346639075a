package services

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	urlEnv      = command.ConnectURLEnv
	passwordEnv = "OTTLA_CONNECT_PASSWORD" //nolint:gosec // the name of a variable
	configEnv   = "OTTLA_COMMAND_CONFIG"
	// idleTimeout is shorter than that of a Java worker, 30 seconds.
	idleTimeout = 20 * time.Second
)

// peer describes the server in defaults and error messages.
type peer struct {
	name, address, flag, variable, start string
	service                              string // its name among the parts of a node

	// clusterID returns the ID of the server's cluster, or "" if it may serve any.
	clusterID func(context.Context, restclient.Call) (string, error)
	// isShared reports whether a cluster may use the server of another one. It is nil if none may.
	isShared func(context.Context, *kgo.Client) (bool, error)
}

func workerPeer(flag string) peer {
	return peer{
		name:     "worker",
		service:  "connect",
		address:  local.DefaultConnectAddress,
		flag:     flag,
		variable: urlEnv,
		start:    "ottla connect worker",
		clusterID: func(ctx context.Context, call restclient.Call) (string, error) {
			return restclient.Connect{Call: call}.ClusterID(ctx)
		},
	}
}

func (p peer) client(e command.Endpoint) *rest {
	return &rest{endpoint: func() command.Endpoint { return e }, timeout: e.Timeout, peer: p}
}

// rest is a command's way to a Connect worker or a schema registry. It adds the flags, the check of the default
// address and the advice in errors to package restclient.
type rest struct {
	url, user, config string // the flags
	timeout           time.Duration
	peer              peer
	endpoint          func() command.Endpoint // called after the flags are parsed; nil if url is all that there is
	clusterTimeout    time.Duration           // for a cluster from clusterFlags
	checked           atomic.Bool             // checkDefault has accepted the server

	// locate sets the fields below, once.
	locating sync.Mutex
	connection
	urls    []string            // all servers among which it has chosen; nil for the default address
	cluster command.WithCluster // which the server at the default address must suit; nil for another server
	// mayRunElsewhere means that the default address is used because the cluster has refused to name its servers.
	mayRunElsewhere bool
}

// A connection is how requests reach one server.
type connection struct {
	base      *url.URL // without credentials
	anyScheme bool     // the address has no scheme, so the server decides
	transport http.RoundTripper
	login     *url.Userinfo // sent with every request
	stored    *url.Userinfo // from the client properties
}

// fallback returns the login for a server that has asked for one, or nil. The password of the cluster must not cross
// the network unencrypted by accident.
func (c connection) fallback() *url.Userinfo {
	if !c.isPrivate() {
		return nil
	}
	return c.stored
}

func (c connection) isPrivate() bool {
	return c.base.Scheme == "https" || admin.IsLoopback(c.base.Hostname())
}

func restFlags(cmd *cobra.Command) *rest {
	c := &rest{peer: workerPeer("--url")}
	flags := cmd.Flags()
	// The variable is not the flag's default, because the help would print a password in it.
	flags.Func(
		"url",
		"`URL` of a worker's REST interface (default: the profile's or the cluster's; environment: "+urlEnv+")",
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
	resolve := command.ClusterFlags(cmd, &c.config, &c.clusterTimeout)
	c.endpoint = func() command.Endpoint { return resolve(c.url, c.peer.variable) }
	cmd.Flags().StringVar(
		&c.config,
		"command-config",
		os.Getenv(configEnv),
		"Kafka client properties `file` with the TLS settings, user name and password (environment: "+configEnv+")",
	)
}

func (c *rest) connect() restclient.Connect   { return restclient.Connect{Call: c.do} }
func (c *rest) registry() restclient.Registry { return restclient.Registry{Call: c.do} }

// open returns the connection to an address. It sends nothing.
func (c *rest) open(e command.Endpoint, address string) (connection, error) {
	base, err := url.Parse(strings.TrimRight(withScheme(address), "/"))
	if err != nil || base.Host == "" || base.Scheme != "http" && base.Scheme != "https" {
		return connection{}, command.UsageErrorf("invalid URL: expected http://host:port or https://host:port")
	}
	to := connection{base: base, login: base.User, anyScheme: !strings.Contains(address, "://")}
	base.User = nil
	if c.user != "" {
		if os.Getenv(passwordEnv) == "" {
			return connection{}, command.UsageErrorf("--user requires the password in the environment variable %s",
				passwordEnv)
		}
		to.login = url.UserPassword(c.user, os.Getenv(passwordEnv))
	}
	props, stored, err := e.ClientProperties(address)
	if err != nil {
		return connection{}, err
	}
	options := httptransport.Options{Proxy: httptransport.FromEnvironment, IdleTimeout: idleTimeout}
	if len(props) > 0 {
		if options.TLS, err = cert.FollowHTTPS(vfs.OS(), props); err != nil {
			return connection{}, fmt.Errorf("--command-config: %w", err)
		}
	}
	to.stored = stored
	to.transport = httptransport.New(options)
	return to, nil
}

// do is a restclient.Call.
func (c *rest) do(ctx context.Context, method, path string, body, result any) (http.Header, error) {
	if err := c.checkDefault(ctx); err != nil {
		return nil, err
	}
	return c.exchange(ctx, method, path, body, result)
}

// exchange is do for a server that has been located, and may be of any cluster.
func (c *rest) exchange(ctx context.Context, method, path string, body, result any) (http.Header, error) {
	server := restclient.Endpoint{URL: c.base.String(), Transport: c.transport, Timeout: c.timeout, Login: c.login}
	header, err := server.Call(ctx, method, path, body, result)
	if errors.Is(err, restclient.ErrExpectsHTTPS) && c.anyScheme { // a command never changes from HTTPS to HTTP
		c.base.Scheme = "https"
		server.URL = c.base.String()
		header, err = server.Call(ctx, method, path, body, result)
	}
	if restclient.Status(err) == http.StatusUnauthorized && c.login == nil && c.fallback() != nil {
		c.login = c.fallback()
		server.Login = c.login
		header, err = server.Call(ctx, method, path, body, result)
	}
	if response, ok := errors.AsType[*restclient.Error](err); ok {
		return header, response.Reword(c.describe(response))
	}
	return header, c.explain(err)
}

// timeoutError is the error of a request to which the server has not responded in time.
type timeoutError struct{ error }

// explain adds advice to the error of a request without a response. err may be nil.
func (c *rest) explain(err error) error {
	var op *net.OpError
	switch {
	case errors.As(err, &op) && op.Op == "dial" && c.mayRunElsewhere:
		return fmt.Errorf("cannot reach %s: %w\nThe cluster names its own %s only to a user with Describe on the "+
			"cluster; use such a user, or specify the address with %s", c.base, op.Err, c.peer.name, c.peer.flag)
	case errors.As(err, &op) && op.Op == "dial":
		return fmt.Errorf(
			"cannot reach %s: %w\nIs the %s running? Start one with `%s`, or specify another address with %s", c.base,
			op.Err, c.peer.name, c.peer.start, c.peer.flag,
		)
	case errors.Is(err, restclient.ErrExpectsHTTPS):
		return admin.WithMessage(err, fmt.Sprintf(
			"the %s at %s expects HTTPS: use https://%[2]s%s in %s, %s or the profile",
			c.peer.name, c.base.Host, c.base.Path, c.peer.flag, c.peer.variable))
	case errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf(
			"the %s at %s does not use TLS: if that is intended, use http://%[2]s%s in %s, %s or the profile",
			c.peer.name,
			c.base.Host,
			c.base.Path,
			c.peer.flag,
			c.peer.variable,
		)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fmt.Errorf(
			"the certificate of %s is signed by an unknown authority: add the CA to ssl.truststore.location in --command-config",
			c.base,
		)
	case os.IsTimeout(err):
		return timeoutError{fmt.Errorf(
			"no response from %s within %v; the request may still take effect. Increase --timeout to wait longer",
			c.base,
			c.timeout,
		)}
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
