// Package httpauth is the HTTP listener of the services, such as the Connect worker and the schema
// registry. To package listener it adds their properties, CORS, and the authentication of requests
// as users of the Kafka cluster.
//
// It has no users or rules of its own. To check a password or a token it authenticates to the cluster as
// that user, and the cluster reports which operations its ACLs allow (KIP-430). It therefore works with
// Apache Kafka too, and needs no privileges.
//
// To run the main tests of this package:
//
//	go test ./internal/client/httpauth ./internal/host
package httpauth

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/listener"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Config configures a Server.
type Config struct {
	// Prefix starts the names of the service's own properties in messages, such as "ottla.connect.".
	Prefix string
	// Risk completes the warning "anyone who can reach ADDRESS may …".
	Risk string
	// Remedy, if not empty, replaces that warning's advice to set the service's authentication property.
	Remedy string
	// HandlerLogin means that the handler requires credentials itself. It affects only the warnings.
	HandlerLogin bool
	// Notice, if not empty, is one more warning.
	Notice string

	Listeners []string          // such as http://127.0.0.1:8083 or https://:8443
	SSL       map[string]string // Kafka's ssl.* properties, for the https listeners
	FS        vfs.FS            // holds the keystore and truststore

	// Hosts are the accepted names in the Host header, in addition to IP addresses, localhost, and
	// the names of the listeners and the certificate. "*" accepts all.
	Hosts []string
	// Origins are the web origins that may send cross-origin requests, with the given Methods.
	Origins, Methods []string

	// Watch, if not nil, is called for each socket when it starts to be served, and returns what to accept from
	// instead. certificates is nil for an http listener. All sockets share conns.
	Watch func(index int, socket net.Listener, certificates *cert.Store, conns *listener.Conns) net.Listener

	Users *Users                         // nil disables authentication
	Need  func(*http.Request) Permission // what a request requires; used only with Users
	Log   *slog.Logger
}

// Server is a set of listeners that serve one handler.
type Server struct {
	cfg     Config
	ssl     *config.Config
	certs   *cert.Store // nil without an https listener
	sockets []socket
	http    *listener.HTTP // nil until it serves
}

type socket struct {
	net.Listener
	scheme string
	host   string // as configured; it may be empty
}

// Listen binds the listeners. Connections wait until Serve is called.
func Listen(cfg Config) (*Server, error) {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	cfg.Hosts = slices.Clone(cfg.Hosts)
	s := &Server{cfg: cfg}
	if len(cfg.Listeners) == 0 {
		return nil, errors.New("no listener is configured: expected http://host:port or https://host:port")
	}
	for _, text := range cfg.Listeners {
		if err := s.listen(text); err != nil {
			return nil, errors.Join(err, s.Close(context.Background()))
		}
	}
	return s, nil
}

// Check returns the error that Listen would have before it binds a port, and else each listener's host:port.
func Check(cfg Config) (addresses []string, err error) {
	s := &Server{cfg: cfg}
	s.cfg.Log = slog.New(slog.DiscardHandler)
	for _, text := range cfg.Listeners {
		u, err := s.prepare(text)
		if err != nil {
			return nil, err
		}
		addresses = append(addresses, u.Host)
	}
	return addresses, nil
}

// prepare parses the address of a listener, and loads the certificates if it needs them.
func (s *Server) prepare(text string) (*url.URL, error) {
	if !strings.Contains(text, "://") {
		text = "http://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Port() == "" || strings.Trim(u.Path, "/") != "" {
		return nil, fmt.Errorf("invalid listener %q: expected http://host:port or https://host:port", text)
	}
	if u.Scheme == "https" && s.certs == nil {
		if err := s.openCertificates(); err != nil {
			return nil, fmt.Errorf("listener %s: %w", text, err)
		}
	}
	return u, nil
}

func (s *Server) listen(text string) error {
	u, err := s.prepare(text)
	if err != nil {
		return err
	}
	bound, err := net.Listen("tcp", u.Host)
	if err != nil {
		return fmt.Errorf("cannot listen on %s: %w", u, err)
	}
	s.sockets = append(s.sockets, socket{bound, u.Scheme, u.Hostname()})
	s.cfg.Hosts = append(s.cfg.Hosts, u.Hostname())
	return nil
}

func (s *Server) openCertificates() (err error) {
	if s.ssl, err = config.ClientSSL(s.cfg.SSL); err != nil {
		return err
	}
	if s.certs, err = cert.Follow(s.cfg.FS, s.ssl, "https", s.cfg.Log); err != nil {
		return err
	}
	if s.certs.Leaf() == nil {
		return errors.New("no server certificate: set ssl.keystore.location")
	}
	return nil
}

// URLs returns the bound address of each listener, such as http://127.0.0.1:8083.
func (s *Server) URLs() (urls []string) {
	for _, l := range s.sockets {
		urls = append(urls, l.scheme+"://"+l.Addr().String())
	}
	return urls
}

// NamedURL returns the URL of a listener with its configured host. It prefers https, over which clients send passwords.
func (s *Server) NamedURL() string {
	l := s.sockets[max(0, slices.IndexFunc(s.sockets, func(l socket) bool { return l.scheme == "https" }))]
	host, port, _ := net.SplitHostPort(l.Addr().String()) // a bound address is valid
	return l.scheme + "://" + net.JoinHostPort(cmp.Or(l.host, host), port)
}

// Authenticates reports whether the listeners check their callers.
func (s *Server) Authenticates() bool {
	return s.cfg.Users != nil || s.certs != nil && strings.EqualFold(s.ssl.String(config.SSLClientAuth), "required")
}

// Users returns what checks the callers, or nil.
func (s *Server) Users() *Users { return s.cfg.Users }

func (s *Server) takesLogins() bool { return s.cfg.HandlerLogin || s.cfg.Users.TakesLogins() }

// Warnings describes each way in which the listeners are open to others.
func (s *Server) Warnings() (all []string) {
	for _, l := range s.sockets {
		addr, _ := netip.ParseAddrPort(l.Addr().String())
		if w := s.exposure(l.scheme, addr); w != "" {
			all = append(all, w)
		}
	}
	if s.cfg.Notice != "" {
		all = append(all, s.cfg.Notice)
	}
	if !s.takesLogins() && slices.Contains(s.cfg.Origins, "*") {
		all = append(all, "any web page that is opened in a browser on this network may "+s.cfg.Risk+
			": access.control.allow.origin is * and there is no authentication. List the origins instead")
	}
	return all
}

func (s *Server) exposure(scheme string, addr netip.AddrPort) string {
	at := scheme + "://" + addr.String()
	takesLogins := s.takesLogins()
	switch {
	case addr.Addr().IsLoopback():
	case takesLogins && scheme == "http":
		return "passwords are sent unencrypted to " + at +
			": anyone on the network path can read them. Use an https listener"
	case !takesLogins && (scheme == "http" || !strings.EqualFold(s.ssl.String(config.SSLClientAuth), "required")):
		return "anyone who can reach " + at + " may " + s.cfg.Risk + ": the listener has no authentication. " +
			cmp.Or(s.cfg.Remedy, "Set "+s.cfg.Prefix+"authentication=basic") + ", or use a loopback address"
	}
	return ""
}

// Serve starts to pass the requests that pass all checks to h. It does not block. h limits the
// bodies that it reads; see package intake.
func (s *Server) Serve(h http.Handler) {
	s.ServePages(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		listener.AnswerEarly(w, r)
		if s.checkHost(w, r) && s.checkOrigin(w, r) && s.authorize(w, r) {
			w.Header().Del("Connection") // the handler may read the whole body
			h.ServeHTTP(w, s.withSender(r))
		}
	}))
}

// ServePages is like Serve, for a handler that checks requests itself, as the web console does.
func (s *Server) ServePages(h http.Handler) {
	conns := listener.NewConns(listener.MaxConnections)
	secure := (*cert.Store).Server
	if s.certs != nil && s.cfg.Users.TakesLogins() { // an untrusted certificate must not lock out a password
		secure = (*cert.Store).OptionalServer
		h = s.withTrustedCertificate(h)
	}
	var sockets []net.Listener
	for i, l := range s.sockets {
		var certificates *cert.Store
		if l.scheme == "https" {
			certificates = s.certs
		}
		accepting := l.Listener
		if s.cfg.Watch != nil {
			accepting = s.cfg.Watch(i, accepting, certificates, conns)
		}
		if certificates != nil {
			accepting = tls.NewListener(accepting, secure(certificates))
		}
		sockets = append(sockets, accepting)
	}
	s.http = listener.ServeHTTP(h, conns, s.cfg.Log, sockets...)
}

func (s *Server) withTrustedCertificate(h http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if state := s.certs.Trusted(r.TLS); state != r.TLS {
			r = r.WithContext(r.Context()) // a copy
			r.TLS = state
		}
		h.ServeHTTP(w, r)
	}
}

// Failed delivers an error if a listener stops accepting connections. Before Serve, it returns nil.
func (s *Server) Failed() <-chan error {
	if s.http == nil {
		return nil
	}
	return s.http.Failed()
}

// Close closes the listeners, and waits for running requests until ctx ends.
func (s *Server) Close(ctx context.Context) error {
	if s.http != nil {
		return s.http.Shutdown(ctx)
	}
	for _, l := range s.sockets {
		_ = l.Close() // nothing has been served
	}
	return nil
}

// reject writes an error in the format that Connect and the registry share. It returns false.
func reject(w http.ResponseWriter, status int, format string, args ...any) bool {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(map[string]any{"error_code": status, "message": fmt.Sprintf(format, args...)}) // fails only if the client has disconnected
	return false
}
