// Package httpauth is the HTTP listener of the Connect worker and the schema registry. It provides
// TLS, timeouts and size limits, checks the Host and Origin headers, and authenticates requests as
// users of the Kafka cluster.
//
// It has no users or rules of its own. To check a password it authenticates to the cluster as that
// user, and the cluster reports which operations its ACLs allow (KIP-430). It therefore works with
// Apache Kafka too, and needs no privileges.
package httpauth

import (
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
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	maxHeaderBytes = 32 << 10
	maxBodyBytes   = 32 << 20 // each service has a lower limit of its own
	maxConnections = 1024
	headerTimeout  = 10 * time.Second
	readTimeout    = time.Minute
	writeTimeout   = 2 * time.Minute // longer than the request timeout of either service
	idleTimeout    = 2 * time.Minute
	reloadInterval = 10 * time.Second // of the keystore and truststore
)

// Config configures a Server.
type Config struct {
	// Prefix starts the names of the service's own properties in messages, such as "ottla.connect.".
	Prefix string
	// Risk completes the warning "anyone who can reach ADDRESS may …".
	Risk string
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

	Users *Users                         // nil disables authentication
	Need  func(*http.Request) Permission // what a request requires; used only with Users
	Log   *slog.Logger
}

// Server is a set of listeners that serve one handler.
type Server struct {
	cfg       Config
	ssl       *config.Config
	certs     *cert.Store // nil without an https listener
	listeners []listener
	http      *http.Server
	serving   sync.WaitGroup
	stop      context.CancelFunc
	failed    chan error

	mu    sync.Mutex
	conns map[net.Conn]time.Time // since when each has waited for a request; zero during a request
}

type listener struct {
	net.Listener
	scheme string
}

func (l listener) url() string { return l.scheme + "://" + l.Addr().String() }

// Listen binds the listeners. Connections wait until Serve is called.
func Listen(cfg Config) (*Server, error) {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	cfg.Hosts = slices.Clone(cfg.Hosts)
	s := &Server{cfg: cfg, stop: func() {}, failed: make(chan error, 1), conns: map[net.Conn]time.Time{}}
	s.http = &http.Server{
		ConnState:         s.track,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(cfg.Log.Handler(), slog.LevelWarn),
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      writeTimeout,
		IdleTimeout:       idleTimeout,
	}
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

func (s *Server) listen(text string) error {
	if !strings.Contains(text, "://") {
		text = "http://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Port() == "" || strings.Trim(u.Path, "/") != "" {
		return fmt.Errorf("invalid listener %q: expected http://host:port or https://host:port", text)
	}
	if u.Scheme == "https" && s.certs == nil {
		if err := s.openCertificates(); err != nil {
			return fmt.Errorf("listener %s: %w", text, err)
		}
	}
	socket, err := net.Listen("tcp", u.Host)
	if err != nil {
		return fmt.Errorf("cannot listen on %s: %w", text, err)
	}
	if u.Scheme == "https" {
		socket = tls.NewListener(socket, s.certs.Server())
	}
	s.listeners = append(s.listeners, listener{socket, u.Scheme})
	s.cfg.Hosts = append(s.cfg.Hosts, u.Hostname())
	return nil
}

func (s *Server) openCertificates() (err error) {
	if s.ssl, err = config.ClientSSL(s.cfg.SSL); err != nil {
		return err
	}
	if s.certs, err = cert.Open(s.cfg.FS, s.ssl, "https"); err != nil {
		return err
	}
	if s.certs.Leaf() == nil {
		return errors.New("no server certificate: set ssl.keystore.location")
	}
	return nil
}

// URLs returns the bound address of each listener, such as http://127.0.0.1:8083.
func (s *Server) URLs() (urls []string) {
	for _, l := range s.listeners {
		urls = append(urls, l.url())
	}
	return urls
}

// Authenticates reports whether the listeners check their callers.
func (s *Server) Authenticates() bool {
	return s.cfg.Users != nil || s.certs != nil && strings.EqualFold(s.ssl.String(config.SSLClientAuth), "required")
}

// Warnings describes each way in which the listeners are open to others.
func (s *Server) Warnings() (all []string) {
	for _, l := range s.listeners {
		addr, _ := netip.ParseAddrPort(l.Addr().String())
		if w := s.exposure(l.scheme, addr); w != "" {
			all = append(all, w)
		}
	}
	if s.cfg.Notice != "" {
		all = append(all, s.cfg.Notice)
	}
	if !s.cfg.Users.TakesPasswords() && slices.Contains(s.cfg.Origins, "*") {
		all = append(all, "any web page that is opened in a browser on this network may "+s.cfg.Risk+
			": access.control.allow.origin is * and there is no authentication. List the origins instead")
	}
	return all
}

func (s *Server) exposure(scheme string, addr netip.AddrPort) string {
	at := scheme + "://" + addr.String()
	takesPasswords := s.cfg.Users.TakesPasswords()
	switch {
	case addr.Addr().IsLoopback():
	case takesPasswords && scheme == "http":
		return "passwords are sent unencrypted to " + at +
			": anyone on the network path can read them. Use an https listener"
	case !takesPasswords && (scheme == "http" || !strings.EqualFold(s.ssl.String(config.SSLClientAuth), "required")):
		return "anyone who can reach " + at + " may " + s.cfg.Risk + ": the listener has no authentication. Set " +
			s.cfg.Prefix + "authentication=basic, or use a loopback address"
	}
	return ""
}

// Serve starts to pass the requests that pass all checks to h. It does not block.
func (s *Server) Serve(h http.Handler) {
	s.ServePages(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		if s.checkHost(w, r) && s.checkOrigin(w, r) && s.authorize(w, r) {
			r.Body = http.MaxBytesReader(w, r.Body, maxBodyBytes)
			h.ServeHTTP(w, r)
		}
	}))
}

// ServePages is like Serve, for a handler that checks requests itself, as the web console does.
func (s *Server) ServePages(h http.Handler) {
	s.http.Handler = h
	for _, l := range s.listeners {
		s.serving.Go(func() {
			if err := s.http.Serve(l); !errors.Is(err, http.ErrServerClosed) {
				select {
				case s.failed <- fmt.Errorf("listener %s: %w", l.url(), err):
				default:
				}
			}
		})
	}
	if s.certs != nil {
		ctx, stop := context.WithCancel(context.Background())
		s.stop = stop
		s.serving.Go(func() { s.reloadCertificates(ctx) })
	}
}

func (s *Server) reloadCertificates(ctx context.Context) {
	tick := time.NewTicker(reloadInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if renewed, err := s.certs.Refresh(s.ssl); err != nil {
			s.cfg.Log.Error("cannot reload the TLS certificates; keeping the previous ones", "error", err)
		} else if renewed {
			s.cfg.Log.Info("reloaded the TLS certificates")
		}
	}
}

// track enforces maxConnections. It closes the connection that has waited longest for a request, so
// that idle connections cannot lock other clients out.
func (s *Server) track(c net.Conn, state http.ConnState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch state {
	case http.StateNew, http.StateIdle:
		s.conns[c] = time.Now()
	case http.StateActive:
		s.conns[c] = time.Time{}
	default:
		delete(s.conns, c)
	}
	if state != http.StateNew || len(s.conns) <= maxConnections {
		return
	}
	for other, since := range s.conns {
		if !since.IsZero() && since.Before(s.conns[c]) {
			c = other
		}
	}
	delete(s.conns, c)
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn() // closing the TLS layer may block
	}
	_ = c.Close()
}

// Failed delivers an error if a listener stops accepting connections.
func (s *Server) Failed() <-chan error { return s.failed }

// Close closes the listeners, and waits for running requests until ctx ends.
func (s *Server) Close(ctx context.Context) (err error) {
	s.stop()
	if s.http.Shutdown(ctx) != nil {
		err = s.http.Close()
	}
	for _, l := range s.listeners {
		_ = l.Close() // Shutdown has closed it if it was served
	}
	s.serving.Wait()
	return err
}

// reject writes an error in the format that Connect and the registry share. It returns false.
func reject(w http.ResponseWriter, status int, format string, args ...any) bool {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(map[string]any{"error_code": status, "message": fmt.Sprintf(format, args...)}) // fails only if the client has disconnected
	return false
}
