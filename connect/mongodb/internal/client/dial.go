package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"

	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/ocsp"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/keystore"
)

// This file opens the network connections for the MongoDB driver, for two reasons. First, the driver would keep its
// initial TLS configuration for ever, so after a certificate rotation a long-running task could no longer reconnect.
// The dialer reads the files again for each connection. Second, the driver also connects to hosts that it learns from
// DNS or from the replica set, so forbidden addresses can be rejected only here, and not when the configuration is
// parsed.

// tlsOptions combines the TLS properties with the options of the connection string, which take precedence.
func (s Settings) tlsOptions(uri *URI) keystore.Database {
	d := keystore.Database{
		Mode:          keystore.VerifyFull,
		Roots:         s.Truststore.Path,
		RootsPassword: s.Truststore.Password,
		Keys:          s.Keystore.Path,
		KeysPassword:  s.Keystore.Password,
		AlwaysPresent: true,
	}
	if uri.caFile != "" {
		d.Roots = keystore.Setting{Name: "tlsCAFile", Value: uri.caFile}
		d.RootsPassword = keystore.Setting{}
	}
	keyPassword := keystore.Setting{Name: "tlsCertificateKeyFilePassword", Value: uri.keyFilePassword}
	if uri.keyFile != "" {
		d.Keys = keystore.Setting{Name: "tlsCertificateKeyFile", Value: uri.keyFile}
		d.KeysPassword = keyPassword
	} else if keyPassword.Value != "" {
		d.KeyPassword = keyPassword
	}
	switch {
	case !uri.usesTLS(s.TLS):
		d.Mode = keystore.Plaintext
	case s.AnyHostName || uri.anyHostName:
		d.Mode = keystore.VerifyCA
	}
	return d
}

// Warnings returns the warnings about the TLS settings. They are attributed to property, which has the connection
// string.
func (s Settings) Warnings(property string) []connect.Problem {
	uri, err := ParseURI(s.URI)
	if err != nil { // Open reports it
		return nil
	}
	return s.tlsOptions(uri).Warnings(property, "tls=true in the connection string")
}

// statesTLS reports whether the user has turned TLS on or off.
func (s Settings) statesTLS(uri *URI) bool { return s.StatesTLS || uri.tls != "" || uri.usesTLS(s.TLS) }

// EarlierDefaults returns those of a connector. property turns its TLS on or off.
func EarlierDefaults(property string, settings func(connect.Config) Settings) []connect.EarlierDefault {
	return []connect.EarlierDefault{keystore.EarlierTLS(property, "false", func(cfg connect.Config) bool {
		s := settings(cfg)
		uri, err := ParseURI(s.URI)
		return err != nil || !s.statesTLS(uri) && keystore.MayBePublic(uri.hosts...)
	})}
}

// dialer opens a connection and performs the TLS handshake. The driver calls it from several goroutines.
type dialer struct {
	host     connect.Host
	secure   keystore.Database // of a connection with TLS
	usesTLS  bool              // for every address
	isStated bool
	reading  sync.Mutex                 // held while the TLS files are read
	latest   atomic.Pointer[tls.Config] // from the last valid state of the files; nil if they have had none
	revoked  ocsp.Cache
}

func newDialer(host connect.Host, s Settings, uri *URI) (*dialer, error) {
	d := &dialer{host: host, usesTLS: uri.usesTLS(s.TLS), isStated: s.statesTLS(uri), revoked: ocsp.NewCache()}
	s.TLS = true
	d.secure = s.tlsOptions(uri)
	// Without TLS, the files matter only once an address turns out to be public.
	if err := d.reload(); err != nil && d.usesTLS {
		return nil, fmt.Errorf("cannot load the TLS keys and certificates: %w", err)
	}
	return d, nil
}

// reload reads the TLS files into latest. After an error, latest keeps its previous value.
func (d *dialer) reload() error {
	// If another connection is reading the files, do not wait for it, because their file system may hang.
	if !d.reading.TryLock() {
		return nil
	}
	defer d.reading.Unlock()
	config, err := d.secure.Config(d.host, "")
	if err == nil {
		d.latest.Store(config)
	}
	return err
}

func (d *dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	const remedy = "tlsCAFile in the connection string, or accept plain text with tls=false"
	return keystore.Connect(d.host, d.isStated, remedy, func(verify bool, control keystore.Control) (net.Conn, error) {
		checked := &net.Dialer{Control: func(network, address string, conn syscall.RawConn) error {
			return cmp.Or(checkAddress(network, address), control(network, address, conn))
		}}
		if !d.usesTLS && !verify {
			return checked.DialContext(ctx, network, address)
		}
		return d.dialTLS(ctx, checked, network, address)
	})
}

func (d *dialer) dialTLS(ctx context.Context, checked *net.Dialer, network, address string) (net.Conn, error) {
	// The driver opens connections at any time, also while the files are being replaced. If they are invalid, try the
	// last valid configuration, and mention the error only if the connection fails.
	stale := d.reload()
	if stale != nil && d.latest.Load() == nil {
		return nil, stale
	}
	// The dialer takes the server's name from the address.
	conn, err := (&tls.Dialer{NetDialer: checked, Config: d.latest.Load()}).DialContext(ctx, network, address)
	if err != nil && stale != nil {
		return nil, fmt.Errorf("%w (the changed TLS files are not in use: %s)", err, stale.Error())
	}
	if err != nil {
		return nil, err
	}

	state := conn.(*tls.Conn).ConnectionState()
	// Without the host name check, crypto/tls reports no verified chain. The driver skips the revocation check then
	// too.
	if len(state.VerifiedChains) == 0 {
		return conn, nil
	}
	// Check for revocation only with a stapled OCSP response, because a certificate could name any address as its
	// responder. Java does not contact the responder either.
	stapled := &ocsp.VerifyOptions{Cache: d.revoked, DisableEndpointChecking: true}
	if err := ocsp.Verify(ctx, state, stapled); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// checkAddress rejects Unix sockets, and the addresses at which clouds serve the credentials of the worker's machine.
// It runs after name resolution, so it also covers the hosts that a server or an SRV record names.
func checkAddress(network, address string) error {
	const awsMetadataIPv6 = "fd00:ec2::254"
	parsed, err := netip.ParseAddrPort(address)
	if err != nil {
		return fmt.Errorf("connections of the type %s are not allowed", network)
	}
	if ip := parsed.Addr().Unmap(); ip.IsLinkLocalUnicast() || ip.WithZone("").String() == awsMetadataIPv6 {
		return errors.New("connections to link-local and cloud metadata addresses are not allowed")
	}
	return nil
}
