// Package keystore loads TLS keys and certificates that a connector's config names with Kafka's
// ssl.* properties, under a prefix of the connector's choice. It accepts the formats that the
// broker accepts, and reads files only through the worker's allow-list. A Store is safe for
// concurrent use.
//
// The drivers of databases have other names for their options. A connector parses those into a
// Database, which does the rest.
//
// To run the main tests of this package:
//
//	go test ./connect/internal/httpclient ./connect/mongodb/internal/client ./connect/webhook
package keystore

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Properties defines the ssl.* properties that clients and servers share, each with the prefix.
func Properties(prefix string) connect.ConfigDef {
	const password = connect.PropertyPassword
	formats := []string{"JKS", "PKCS12", "PEM"}
	def := connect.ConfigDef{
		{
			Name: "truststore.location",
			Path: true,
			Doc:  "The file with the trusted CA certificates. A client without one trusts the system's.",
		},
		{Name: "truststore.password", Type: password, Doc: "The password of the truststore."},
		{Name: "truststore.type", Default: "JKS", Values: formats, Doc: "The format of the truststore."},
		{
			Name: "truststore.certificates",
			Type: password,
			Doc:  "The trusted CA certificates in PEM format, instead of a file.",
		},
		{Name: "keystore.location", Path: true, Doc: "The file with the connector's own key and certificate chain."},
		{Name: "keystore.password", Type: password, Doc: "The password of the keystore."},
		{Name: "keystore.type", Default: "JKS", Values: formats, Doc: "The format of the keystore."},
		{Name: "keystore.key", Type: password, Doc: "The private key in PEM format, instead of a file."},
		{Name: "keystore.certificate.chain", Type: password, Doc: "The certificate chain of that key in PEM format."},
		{Name: "key.password", Type: password, Doc: "The password of the private key."},
		{
			Name:    "enabled.protocols",
			Type:    connect.PropertyList,
			Default: "TLSv1.2,TLSv1.3",
			Doc:     "The allowed versions of TLS.",
		},
		{Name: "cipher.suites", Type: connect.PropertyList, Doc: "The allowed cipher suites of TLS 1.2."},
		{
			Name:        "engine.factory.class",
			Unsupported: "Java classes cannot be loaded",
			Doc:         "A Java class that creates TLS connections.",
		},
	}
	for _, name := range []string{
		"protocol", "provider", "keymanager.algorithm", "trustmanager.algorithm", "secure.random.implementation",
	} {
		def = append(def, connect.Property{Name: name, Ignored: true, Doc: "A setting of Java's TLS library."})
	}
	for i := range def {
		def[i].Name = prefix + "ssl." + def[i].Name
		def[i].Group = "TLS"
	}
	return def
}

// ClientProperties is Properties with the property that only clients have.
func ClientProperties(prefix string) connect.ConfigDef {
	return slices.Insert(Properties(prefix), 0, connect.Property{
		Name: prefix + "ssl.endpoint.identification.algorithm", Default: "https", Group: "TLS",
		Doc: "With `https`, the server's certificate must be for its host name. An empty value turns that check off; " +
			"the chain is still verified.",
	})
}

// Store is the loaded keys and certificates. It reloads changed files.
type Store = cert.Store

// Open loads the stores of a server, which the properties with this prefix name. overrides
// replaces some of the properties, by their names without the prefix.
func Open(env connect.Env, prefix string, overrides map[string]string) (*Store, error) {
	return open(env, prefix, overrides, func(files vfs.FS, settings *config.Config, name string) (*Store, error) {
		return cert.Follow(files, settings, name, env.Log)
	})
}

type followFunc func(files vfs.FS, settings *config.Config, name string) (*Store, error)

func open(env connect.Env, prefix string, overrides map[string]string, follow followFunc) (*Store, error) {
	options := map[string]string{}
	for name, value := range env.Config.WithPrefix(prefix + "ssl.") {
		// As in Kafka, only the host name check is changed by an empty value.
		if value = strings.TrimSpace(value); value != "" || name == "endpoint.identification.algorithm" {
			options["ssl."+name] = value
		}
	}
	maps.Copy(options, overrides)
	var s *Store
	settings, err := config.ClientSSL(options)
	if err == nil {
		s, err = follow(allowedFiles{host: env.Host}, settings, "")
	}
	if err != nil {
		return nil, fmt.Errorf("invalid %sssl.* properties: %w", prefix, err)
	}
	return s, nil
}

// allowedFiles has the methods of vfs.FS that package cert calls.
type allowedFiles struct {
	vfs.FS
	host connect.Host
}

func (a allowedFiles) Open(name string) (vfs.File, error) {
	data, err := connect.ReadFile(a.host, name)
	if err != nil {
		return nil, err
	}
	return content{name: name, reader: bytes.NewReader(data)}, nil
}

// Stat fails, because the allow-list only opens files. A keystore is therefore never taken for a directory.
func (allowedFiles) Stat(string) (fs.FileInfo, error) { return nil, errors.ErrUnsupported }

// content has the methods of vfs.File that vfs.ReadFile calls.
type content struct {
	vfs.File
	name   string
	reader *bytes.Reader
}

func (c content) ReadAt(p []byte, off int64) (int, error) { return c.reader.ReadAt(p, off) }
func (c content) Size() (int64, error)                    { return c.reader.Size(), nil }
func (c content) Name() string                            { return c.name }
func (c content) Close() error                            { return nil }
