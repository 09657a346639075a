// Package client connects the MongoDB connectors to a deployment.
//
// A connection string is a secret, and any user who may create a connector can set it. The driver
// therefore receives only its known and harmless options: files are read through the worker's
// allow-list, no mechanism takes credentials from the worker's machine, and no connection goes to a
// Unix socket or to a link-local address, where clouds serve such credentials.
package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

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

// Store is a file of keys or certificates.
type Store struct{ Path, Password keystore.Setting }

// StoreOf returns the store that a configuration specifies. path and password are the names of its two properties.
func StoreOf(cfg connect.Config, path, password string) Store {
	return Store{Path: keystore.Property(cfg, path), Password: keystore.Property(cfg, password)}
}

// Settings describe a connection. The options of the connection string take precedence.
type Settings struct {
	URI string
	// Base has the driver's options that the connector's other properties set.
	Base *options.ClientOptions

	TLS         bool
	StatesTLS   bool // the user has set TLS, so it applies to public addresses too
	AnyHostName bool // verify the certificate's chain, but not its host name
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
	d, err := newDialer(host, s, uri)
	if err != nil {
		return nil, err
	}
	opts.SetDialer(d)
	// The dialer performs the TLS handshake, so the driver must not add a second layer of TLS.
	opts.TLSConfig = nil
	driver, err := mongo.Connect(opts)
	if err != nil {
		return nil, fmt.Errorf("invalid connection settings for %s: %w", uri.Servers(), err)
	}
	c := &Client{Client: driver}
	// Connect does not wait for a server, so this first command reveals a wrong address or password. Errors name only
	// the hosts, because the connection string can contain a password.
	if err := c.describe(ctx); err != nil {
		c.Close()
		return nil, fmt.Errorf("cannot connect to %s: %w", uri.Servers(), err)
	}
	return c, nil
}

// describe queries the server's topology and version.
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
	c.Sharded = server.Message == "isdbgrid" // how mongos identifies itself
	c.version = server.Version
	return ctx.Err()
}

// AtLeast reports whether the server's version is at least the given version, as in AtLeast(6, 0, 9).
func (c *Client) AtLeast(version ...int32) bool { return slices.Compare(c.version, version) >= 0 }

// Close disconnects.
func (c *Client) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), CloseTimeout)
	defer cancel()
	_ = c.Disconnect(ctx) // the connections are closed even if it fails
}

// HasCode reports whether err is an error of the server with one of these codes.
func HasCode(err error, codes ...int) bool {
	server, ok := errors.AsType[mongo.ServerError](err)
	return ok && slices.ContainsFunc(codes, server.HasErrorCode)
}
