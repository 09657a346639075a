// Package azure is the object store back end for Azure Blob Storage, on net/http. It uses the Blob API for every
// account, including an account with a hierarchical namespace (Data Lake Storage Gen2).
//
// Microsoft's libraries, azblob 1.8 and azidentity 1.15, add 9 MB to a program that already has net/http. The core build
// has room for half of that. azidentity also reads the variables and files of the process itself, which a connector must
// not see (Config.Getenv).
//
// The tests use the emulator Azurite, which has no roles, immutability policies or hierarchical namespace. For these
// features, the tests replay the responses that Microsoft documents.
package azure

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"regexp"
	"time"

	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	// idleConnections is enough for the parallel reads of a broker.
	idleConnections   = 64
	idleTimeout       = 30 * time.Second
	maxTokenFileBytes = 1 << 20
)

// A Config names a container and its credentials.
type Config struct {
	Account, Container string
	// Suffix is the part of the account's host after ".blob." or ".dfs.". Empty means core.windows.net.
	Suffix string
	// Endpoint replaces the URL of the account's Blob service. An emulator's URL has the account as its path.
	Endpoint string
	// EndpointSetting is the name of Endpoint in the user's configuration, for error messages.
	EndpointSetting string
	// TrustEndpoint means that the operator chose Endpoint. Otherwise, credentials from the environment go only to
	// Azure's storage domains.
	TrustEndpoint bool

	// The first of these credentials that is set replaces the search in the environment.
	ConnectionString, SharedKey, SAS, Token string

	// Getenv provides the variables of Microsoft's tools. If it is nil, no credentials of the machine are used.
	Getenv func(name string) string
	// ReadFile reads AZURE_FEDERATED_TOKEN_FILE. nil means the file system of the machine.
	ReadFile func(name string) ([]byte, error)
	// ManagedIdentity allows a request to the instance metadata service if Getenv provides no credentials.
	ManagedIdentity bool

	TLS        httptransport.TLS // nil means the system's certificate authorities
	Policy     objstore.Policy   // without a timeout, objstore.DefaultPolicy
	BlockBytes int64             // larger objects are uploaded in blocks; 0 means 16 MiB
}

// New returns the store of a whole container. It does no I/O. Missing or invalid credentials are an error of each
// call, as with S3, so that they do not keep a node from starting.
func New(cfg Config) (objstore.Store, error) {
	if !regexp.MustCompile(`^[a-z0-9]{3,24}$`).MatchString(cfg.Account) {
		return nil, errors.New("invalid storage account: use 3 to 24 lowercase letters and digits")
	}
	if !regexp.MustCompile(`^[a-z0-9][a-z0-9-]{1,61}[a-z0-9]$`).MatchString(cfg.Container) {
		return nil, errors.New("invalid container name: use 3 to 63 lowercase letters, digits and hyphens")
	}
	cfg = cfg.withDefaults()
	endpoint, err := parseEndpoint(cmp.Or(cfg.Endpoint, "https://"+cfg.Account+".blob."+cfg.Suffix))
	if err != nil {
		return nil, err
	}
	c := &container{cfg: cfg}
	c.transport = httptransport.New(httptransport.Options{
		Proxy:            httptransport.FromEnvironment,
		TLS:              cfg.TLS,
		DialTimeout:      cfg.Policy.Timeout,
		HandshakeTimeout: cfg.Policy.Timeout,
		IdleTimeout:      idleTimeout,
		IdlePerHost:      idleConnections,
		RawBodies:        true,
	})
	c.access, c.accessErr = cfg.findAccess(endpoint)
	// The timeout is longer than any request with the wait before its retry.
	once := objstore.Policy{Timeout: cfg.Policy.Timeout + 2*time.Minute}
	return store{Store: objstore.New(c, cfg.Policy), once: objstore.New(c, once), container: c}, nil
}

func (cfg Config) withDefaults() Config {
	cfg.Suffix = cmp.Or(cfg.Suffix, "core.windows.net")
	cfg.EndpointSetting = cmp.Or(cfg.EndpointSetting, "the endpoint")
	cfg.BlockBytes = cmp.Or(cfg.BlockBytes, defaultBlockBytes)
	if cfg.Policy.Timeout == 0 {
		cfg.Policy = objstore.DefaultPolicy()
	}
	if cfg.ReadFile == nil {
		cfg.ReadFile = func(name string) ([]byte, error) { return vfs.ReadFile(vfs.OS(), name, maxTokenFileBytes) }
	}
	return cfg
}

// A store differs from objstore.New in that Put and Delete retry each of their requests, not the whole call. A
// throttled account would rarely accept 1,000 deletions in a row.
type store struct {
	objstore.Store
	once      objstore.Store
	container *container
}

func (s store) Put(ctx context.Context, key string, body io.ReaderAt, size int64) error {
	return s.once.Put(ctx, key, body, size)
}

func (s store) Delete(ctx context.Context, keys ...string) error {
	return s.once.Delete(ctx, keys...)
}

func (s store) List(ctx context.Context, prefix string) iter.Seq2[objstore.Object, error] {
	return s.container.inKeyOrder(prefix, s.Store.List(ctx, prefix))
}
