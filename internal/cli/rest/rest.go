package rest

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
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	passwordEnv = "OTTLA_CONNECT_PASSWORD" //nolint:gosec // the name of a variable
	// idleTimeout is shorter than that of a Java worker, 30 seconds.
	idleTimeout = 20 * time.Second
)

// Peer describes the server in defaults and error messages.
type Peer struct {
	Name, Address, flag, variable, start string
	service                              string // its name among the parts of a node

	// clusterID returns the ID of the server's cluster, or "" if it may serve any.
	clusterID func(context.Context, restclient.Call) (string, error)
	// isShared reports whether a cluster may use the server of another one. It is nil if none may.
	isShared func(context.Context, *kgo.Client) (bool, error)
}

// WorkerPeer describes a Connect worker. flag is the flag with which the command takes the worker's address.
func WorkerPeer(flag string) Peer {
	return Peer{
		Name:     "worker",
		service:  "connect",
		Address:  serviceaddr.DefaultConnect,
		flag:     flag,
		variable: serviceaddr.ConnectURLEnv,
		start:    "ottla connect worker",
		clusterID: func(ctx context.Context, call restclient.Call) (string, error) {
			return restclient.Connect{Call: call}.ClusterID(ctx)
		},
	}
}

// Client returns a client of the server at e. It sends nothing yet.
func (p Peer) Client(e command.Endpoint) *Client {
	return &Client{Endpoint: func() command.Endpoint { return e }, Timeout: e.Timeout, Peer: p}
}

// Client is a command's way to a Connect worker or a schema registry. It adds the flags, the check of the default
// address and the advice in errors to package restclient.
type Client struct {
	URL, user, config string // the flags
	Timeout           time.Duration
	Peer              Peer
	Endpoint          func() command.Endpoint // called after the flags are parsed; nil if URL is all that there is
	ClusterTimeout    time.Duration           // for a cluster from clusterFlags
	checked           atomic.Bool             // CheckDefault has accepted the server

	// Locate sets the fields below, once.
	locating sync.Mutex
	connection
	URLs    []string            // all servers among which it has chosen; nil for the default address
	cluster command.WithCluster // which the server at the default address must suit; nil for another server
	// mayRunElsewhere means that the default address is used because the cluster has refused to name its servers.
	mayRunElsewhere bool
}

// A connection is how requests reach one server.
type connection struct {
	Base        *url.URL // without credentials
	anyScheme   bool     // the address has no scheme, so the server decides
	Transport   http.RoundTripper
	Login       *url.Userinfo      // sent with every request
	stored      *url.Userinfo      // from the client properties
	token       client.TokenSource // sent with every request
	storedToken client.TokenSource // from the client properties
}

// Fallback returns the login for a server that has asked for one, or nil. The password of the cluster must not cross
// the network unencrypted by accident.
func (c connection) Fallback() *url.Userinfo {
	if !c.IsPrivate() {
		return nil
	}
	return c.stored
}

// IsPrivate reports whether requests are encrypted, or stay on this machine.
func (c connection) IsPrivate() bool {
	return c.Base.Scheme == "https" || admin.IsLoopback(c.Base.Hostname())
}

// WorkerFlags adds the flags that select a Connect worker to cmd, and returns its client.
func WorkerFlags(cmd *cobra.Command) *Client {
	c := &Client{Peer: WorkerPeer("--url")}
	flags := cmd.Flags()
	// The variable is not the flag's default, because the help would print a password in it.
	flags.Func("url", "`URL` of a worker's REST interface (default: the profile's or the cluster's; environment: "+
		serviceaddr.ConnectURLEnv+")",
		func(url string) error {
			c.URL = url
			return nil
		})
	flags.StringVar(&c.user, "user", "", "user `name` for HTTP Basic authentication, with the password in "+passwordEnv)
	c.clusterFlags(cmd)
	flags.DurationVar(&c.Timeout, "timeout", 100*time.Second,
		"maximum `time` for a request; validating a config can take long")
	return c
}

func (c *Client) clusterFlags(cmd *cobra.Command) {
	c.ClusterTimeout = optionalClusterTimeout
	resolve := command.ClusterFlags(cmd, &c.config, &c.ClusterTimeout)
	c.Endpoint = func() command.Endpoint { return resolve(c.URL, c.Peer.variable) }
	cmd.Flags().StringVar(&c.config, "command-config", os.Getenv(command.ConfigEnv),
		"Kafka client properties `file` with the TLS settings, user name and password (environment: "+
			command.ConfigEnv+")")
}

// Connect returns the typed requests of a Connect worker.
func (c *Client) Connect() restclient.Connect { return restclient.Connect{Call: c.Do} }

// Registry returns the typed requests of a schema registry.
func (c *Client) Registry() restclient.Registry { return restclient.Registry{Call: c.Do} }

// open returns the connection to an address. It sends nothing.
func (c *Client) open(e command.Endpoint, address string) (connection, error) {
	base, err := url.Parse(strings.TrimRight(serviceaddr.WithScheme(address), "/"))
	if err != nil || base.Host == "" || base.Scheme != "http" && base.Scheme != "https" {
		return connection{}, command.UsageErrorf("invalid URL: expected http://host:port or https://host:port")
	}
	to := connection{Base: base, Login: base.User, anyScheme: !strings.Contains(address, "://")}
	base.User = nil
	if c.user != "" {
		if os.Getenv(passwordEnv) == "" {
			return connection{}, command.UsageErrorf("--user requires the password in the environment variable %s",
				passwordEnv)
		}
		to.Login = url.UserPassword(c.user, os.Getenv(passwordEnv))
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
	if strings.EqualFold(props["sasl.mechanism"], config.OAuthBearer) {
		to.storedToken, _ = client.Tokens(props, vfs.OS()) // the server may need no login; Kafka commands report the error
	}
	to.Transport = httptransport.New(options)
	return to, nil
}

// Do is a restclient.Call.
func (c *Client) Do(ctx context.Context, method, path string, body, result any) (http.Header, error) {
	if err := c.CheckDefault(ctx); err != nil {
		return nil, err
	}
	return c.exchange(ctx, method, path, body, result)
}

// exchange is Do for a server that has been located, and may be of any cluster.
func (c *Client) exchange(ctx context.Context, method, path string, body, result any) (http.Header, error) {
	server := restclient.Endpoint{URL: c.Base.String(), Transport: c.Transport, Timeout: c.Timeout, Login: c.Login}
	server.Token = c.token
	header, err := server.Call(ctx, method, path, body, result)
	if errors.Is(err, restclient.ErrExpectsHTTPS) && c.anyScheme { // a command never changes from HTTPS to HTTP
		c.Base.Scheme = "https"
		server.URL = c.Base.String()
		header, err = server.Call(ctx, method, path, body, result)
	}
	if restclient.Status(err) == http.StatusUnauthorized && c.Login == nil && c.Fallback() != nil {
		c.Login = c.Fallback()
		server.Login = c.Login
		header, err = server.Call(ctx, method, path, body, result)
	}
	mayUseToken := c.Login == nil && c.token == nil && c.storedToken != nil && c.IsPrivate()
	if restclient.Status(err) == http.StatusUnauthorized && mayUseToken {
		c.token = c.storedToken
		server.Token = c.token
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
func (c *Client) explain(err error) error {
	var op *net.OpError
	switch {
	case errors.As(err, &op) && op.Op == "dial" && c.mayRunElsewhere:
		return fmt.Errorf("cannot reach %s: %w\nThe cluster names its own %s only to a user with Describe on the "+
			"cluster; use such a user, or specify the address with %s", c.Base, op.Err, c.Peer.Name, c.Peer.flag)
	case errors.As(err, &op) && op.Op == "dial":
		return fmt.Errorf(
			"cannot reach %s: %w\nIs the %s running? Start one with `%s`, or specify another address with %s",
			c.Base, op.Err, c.Peer.Name, c.Peer.start, c.Peer.flag)
	case errors.Is(err, restclient.ErrExpectsHTTPS):
		return admin.WithMessage(err, fmt.Sprintf(
			"the %s at %s expects HTTPS: use https://%[2]s%s in %s, %s or the profile",
			c.Peer.Name, c.Base.Host, c.Base.Path, c.Peer.flag, c.Peer.variable))
	case errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf(
			"the %s at %s does not use TLS: if that is intended, use http://%[2]s%s in %s, %s or the profile",
			c.Peer.Name, c.Base.Host, c.Base.Path, c.Peer.flag, c.Peer.variable)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fmt.Errorf(
			"the certificate of %s is signed by an unknown authority: add the CA to ssl.truststore.location in --command-config",
			c.Base)
	case os.IsTimeout(err):
		return timeoutError{fmt.Errorf(
			"no response from %s within %v; the request may still take effect. Increase --timeout to wait longer",
			c.Base, c.Timeout)}
	}
	return err
}

func (c *Client) describe(e *restclient.Error) string {
	if e.Malformed != nil {
		return fmt.Sprintf("unexpected response from %s; is it the REST interface of a %s?", c.Base, c.Peer.Name)
	}
	message := cmp.Or(e.Message, fmt.Sprintf("%s responded with %v", c.Base, e))
	if e.Status == http.StatusUnauthorized && c.Login == nil && c.token == nil {
		message += "\nAdd user:password@ to the URL, or use --command-config with an https or loopback URL"
	}
	return EscapeLines(message)
}

// EscapeLines escapes the control characters in a server's message, except for line ends and tabs.
// All else stays as it is, so that a fix can be pasted.
func EscapeLines(text string) string {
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
