package client

import (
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

// tlsOptions combines the properties with the options of the connection string.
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

// Warnings returns those about TLS, as problems of the property with the connection string.
func (s Settings) Warnings(property string) []connect.Problem {
	uri, err := ParseURI(s.URI)
	if err != nil { // Open reports it
		return nil
	}
	return s.tlsOptions(uri).Warnings(property, "tls=true in the connection string")
}

// dialer also performs the TLS handshake, because the driver would keep the first certificates for all connections.
type dialer struct {
	host    connect.Host
	secure  keystore.Database
	reading sync.Mutex
	latest  atomic.Pointer[tls.Config] // from the last valid state of the files; nil without TLS
	revoked ocsp.Cache
}

func newDialer(host connect.Host, secure keystore.Database) (*dialer, error) {
	d := &dialer{host: host, secure: secure, revoked: ocsp.NewCache()}
	if err := d.reload(); err != nil {
		return nil, fmt.Errorf("cannot load the TLS keys and certificates: %w", err)
	}
	return d, nil
}

func (d *dialer) reload() error {
	// If another connection is reading the files, this one does not wait: their file system may hang.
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
	checked := &net.Dialer{Control: func(network, address string, _ syscall.RawConn) error {
		return checkAddress(network, address)
	}}
	if d.secure.Mode == keystore.Plaintext {
		return checked.DialContext(ctx, network, address)
	}

	// The driver opens connections at any time, also while the files are being replaced.
	stale := d.reload()
	// The dialer takes the server's name from the address.
	conn, err := (&tls.Dialer{NetDialer: checked, Config: d.latest.Load()}).DialContext(ctx, network, address)
	if err != nil && stale != nil {
		return nil, fmt.Errorf("%w (the changed TLS files are not in use: %s)", err, stale.Error())
	}
	if err != nil {
		return nil, err
	}

	state := conn.(*tls.Conn).ConnectionState()
	if len(state.VerifiedChains) == 0 { // the host name check is off, and with it the driver's check of revocation
		return conn, nil
	}
	// Only a stapled response counts: a certificate could name any address as its OCSP responder. Java does not
	// contact one either.
	stapled := &ocsp.VerifyOptions{Cache: d.revoked, DisableEndpointChecking: true}
	if err := ocsp.Verify(ctx, state, stapled); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// checkAddress runs for each resolved address, also for those that a server or an SRV record names.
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
