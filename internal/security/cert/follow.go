package cert

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/vfs"
)

const catchUpTimeout = 100 * time.Millisecond

// Follow is Open for a Store that refreshes itself before each handshake, and so needs no goroutine. Reading the files
// costs little next to a handshake, and they are parsed only when they have changed. log may be nil.
func Follow(fs vfs.FS, settings *config.Config, listener string, log *slog.Logger) (*Store, error) {
	s, err := Open(fs, settings, listener)
	if err != nil {
		return nil, err
	}
	s.followed = settings.For(listener, "")
	s.log = cmp.Or(log, slog.New(slog.DiscardHandler))
	return s, nil
}

// FollowClient is Follow for a client. Its certificate may change its subject: a client has no log in which to explain
// why it keeps the old one until that expires.
func FollowClient(fs vfs.FS, settings *config.Config, name string) (*Store, error) {
	s, err := Follow(fs, settings, name, nil)
	if err == nil {
		s.anyOwner = true
	}
	return s, err
}

// FollowHTTPS is FollowClient for the ssl.* options of an HTTPS client, such as those of a JAAS login module for an
// OAuth endpoint. As in Kafka, the server's host name is always verified.
func FollowHTTPS(fs vfs.FS, options map[string]string) (*Store, error) {
	options = maps.Clone(options)
	delete(options, string(config.SSLEndpointIdentificationAlgorithm))
	settings, err := config.ClientSSL(options)
	if err != nil {
		return nil, err
	}
	return FollowClient(fs, settings, "")
}

// HTTPSClient returns the present configuration of FollowHTTPS, for a caller that calls it again for each connection.
func HTTPSClient(fs vfs.FS, options map[string]string) (*tls.Config, error) {
	s, err := FollowHTTPS(fs, options)
	if err != nil {
		return nil, err
	}
	return s.Client(""), nil
}

// latest returns the material for a handshake.
func (s *Store) latest() *material {
	// If another handshake is reading the files, this one does not wait: their file system may hang.
	if s.followed != nil && s.mu.TryLock() {
		defer s.mu.Unlock()
		switch renewed, err := s.refreshLocked(s.followed); {
		case err != nil:
			s.log.Error("cannot reload the TLS certificates; keeping the previous ones", "error", err)
		case renewed:
			s.log.Info("reloaded the TLS certificates")
		}
	}
	return s.current.Load()
}

// catchUp refreshes a Store that may have had no handshake for long. It gives up on files that are slow to read.
func (s *Store) catchUp() {
	if s.followed == nil {
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.latest()
	}()
	select {
	case <-done:
	case <-time.After(catchUpTimeout):
	}
}

// Dial opens a TLS connection, as tls.Dialer.DialContext does.
func (s *Store) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	dialer := tls.Dialer{Config: s.Client(host)}
	conn, err := dialer.DialContext(ctx, network, addr)
	return conn, s.Explain(err)
}

// Explain adds to the error of a connection why the changed files are not in use, if they are not. err may be nil.
func (s *Store) Explain(err error) error {
	if failure := s.failure.Load(); err != nil && failure != nil {
		// Only the first error may decide whether the caller tries again.
		err = fmt.Errorf("%w (the changed TLS files are not in use: %s)", err, (*failure).Error())
	}
	return err
}
