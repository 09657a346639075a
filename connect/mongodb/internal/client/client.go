// Package client connects the MongoDB connectors to a deployment.
//
// A connection string is a secret, and any user who may create a connector can set it. The driver
// therefore receives only its known and harmless options: files are read through the worker's
// allow-list, no mechanism takes credentials from the worker's machine, and no connection goes to a
// Unix socket or to a link-local address, where clouds serve such credentials.
package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/ocsp"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/keystore"
)

const (
	// CloseTimeout bounds the release of a cursor or a client, whose server may be down.
	CloseTimeout = 2 * time.Second
	// ValidateTimeout bounds the validation of a configuration against a server.
	ValidateTimeout = 10 * time.Second
)

// Store is a file of keys or certificates in the format JKS or PKCS12.
type Store struct{ Path, Password string }

// Settings describe a connection. The options of the connection string take precedence.
type Settings struct {
	URI string
	// Base has the driver's options that the connector's other properties set.
	Base *options.ClientOptions

	TLS         bool
	AnyHostName bool
	Truststore  Store
	Keystore    Store
}

// Client is a connection to a deployment.
type Client struct {
	*mongo.Client
	// SetName is the name of the replica set, if the server is a member of one.
	SetName string
	// Sharded is set if the server is a router.
	Sharded bool

	version []int32
}

// Open connects and authenticates.
func Open(ctx context.Context, host connect.Host, s Settings) (*Client, error) {
	uri, err := ParseURI(s.URI)
	if err != nil {
		return nil, err
	}
	opts := s.Base.SetAppName("Ottla").ApplyURI(uri.forDriver())
	d := dialer{revoked: ocsp.NewCache()}
	if uri.usesTLS(s.TLS) {
		if d.keys, err = openKeys(host, uri, s); err != nil {
			return nil, err
		}
	}
	opts.SetDialer(d)
	opts.TLSConfig = nil
	driver, err := mongo.Connect(opts)
	if err != nil {
		return nil, fmt.Errorf("invalid connection settings for %s: %w", uri.Servers(), err)
	}
	c := &Client{Client: driver}
	if err := c.describe(ctx); err != nil {
		c.Close()
		return nil, fmt.Errorf("cannot connect to %s: %w", uri.Servers(), err)
	}
	return c, nil
}

func (c *Client) describe(ctx context.Context) error {
	var server struct {
		SetName string  `bson:"setName"`
		Message string  `bson:"msg"`
		Version []int32 `bson:"versionArray"`
	}
	admin := c.Database("admin")
	if err := admin.RunCommand(ctx, bsondoc.Of("hello", 1)).Decode(&server); err != nil {
		return err
	}
	// The strict Stable API lacks this command. The version is then unknown, and treated as old.
	_ = admin.RunCommand(ctx, bsondoc.Of("buildInfo", 1)).Decode(&server)
	c.SetName = server.SetName
	c.Sharded = server.Message == "isdbgrid"
	c.version = server.Version
	return ctx.Err()
}

// AtLeast reports whether the server has this version or a later one.
func (c *Client) AtLeast(version ...int32) bool { return slices.Compare(c.version, version) >= 0 }

// Close disconnects.
func (c *Client) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), CloseTimeout)
	defer cancel()
	_ = c.Disconnect(ctx) // the connections are closed even if it fails
}

// dialer also performs the TLS handshake, because the driver would keep the first certificates for all connections.
type dialer struct {
	keys    *keystore.Client // nil without TLS
	revoked ocsp.Cache
}

func (d dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	checked := &net.Dialer{Control: func(network, address string, _ syscall.RawConn) error {
		return checkAddress(network, address)
	}}
	if d.keys == nil {
		return checked.DialContext(ctx, network, address)
	}
	conn, err := d.keys.Dial(ctx, checked, network, address)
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

func openKeys(host connect.Host, uri *URI, s Settings) (*keystore.Client, error) {
	properties := map[string]string{}
	add := func(kind, format string, store Store) {
		if store.Path == "" {
			return
		}
		properties["ssl."+kind+".type"] = format
		properties["ssl."+kind+".location"] = store.Path
		delete(properties, "ssl."+kind+".password")
		if store.Password != "" {
			properties["ssl."+kind+".password"] = store.Password
		}
	}
	// The content of a file tells JKS from PKCS12.
	add("truststore", "JKS", s.Truststore)
	add("keystore", "JKS", s.Keystore)
	add("truststore", "PEM", Store{Path: uri.caFile})
	add("keystore", "PEM", Store{Path: uri.keyFile})
	if uri.keyFilePassword != "" {
		properties["ssl.key.password"] = uri.keyFilePassword
	}
	if s.AnyHostName || uri.anyHostName {
		properties["ssl.endpoint.identification.algorithm"] = ""
	}
	keys, err := keystore.OpenClient(connect.Env{Host: host}, "", properties)
	if err != nil {
		return nil, fmt.Errorf("cannot load the TLS keys and certificates: %w", err)
	}
	return keys, nil
}

// HasCode reports whether err is an error of the server with one of these codes.
func HasCode(err error, codes ...int) bool {
	server, ok := errors.AsType[mongo.ServerError](err)
	return ok && slices.ContainsFunc(codes, server.HasErrorCode)
}
