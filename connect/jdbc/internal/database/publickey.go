package database

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"database/sql/driver"
	"encoding/pem"
	"errors"
	"fmt"

	"github.com/go-sql-driver/mysql"

	"ottla.dev/ottla/connect"
)

// mysqlConnector returns a connector that requests the server's public key only if the URL allows it.
// Without TLS, MySQL's SHA-256 authentication encrypts the password with that key.
func (t *Target) mysqlConnector(host connect.Host, c *mysql.Config) (driver.Connector, error) {
	key, err := t.serverKey(host)
	if err != nil {
		return nil, err
	}
	if key != nil { // the library takes a key only from its registry, which NewConnector reads
		c.ServerPubKey = rand.Text()
		mysql.RegisterServerPubKey(c.ServerPubKey, key)
		defer mysql.DeregisterServerPubKey(c.ServerPubKey)
	}
	return mysql.NewConnector(c)
}

// lacksServerKey reports whether a connection may need a key that it neither has nor may request.
func (t *Target) lacksServerKey() bool {
	return !t.encrypts() && t.isFalse("allowPublicKeyRetrieval") && t.param("serverRSAPublicKeyFile") == ""
}

// serverKey returns nil if the key may be requested, or is not needed.
func (t *Target) serverKey(host connect.Host) (*rsa.PublicKey, error) {
	if t.lacksServerKey() {
		// The library requests a key unless it has one. This one has no private key to decrypt the password,
		// so exactly those attempts fail that need the server's key.
		const bits = 2048
		discarded, err := rsa.GenerateKey(rand.Reader, bits)
		if err != nil {
			return nil, err
		}
		return &discarded.PublicKey, nil
	}
	path := t.param("serverRSAPublicKeyFile")
	if path == "" || t.encrypts() {
		return nil, nil
	}
	data, err := connect.ReadFile(host, path)
	if err != nil {
		return nil, fmt.Errorf("serverRSAPublicKeyFile: %w", err)
	}
	if block, _ := pem.Decode(data); block != nil {
		parsed, _ := x509.ParsePKIXPublicKey(block.Bytes) // nil after an error
		if key, ok := parsed.(*rsa.PublicKey); ok {
			return key, nil
		}
	}
	return nil, errors.New("serverRSAPublicKeyFile: the file contains no RSA public key in PEM format")
}

// explainDenial adds the remedy to a failed authentication that may be due to lacksServerKey.
func (t *Target) explainDenial(err error) error {
	const accessDenied = 1045
	if e, ok := errors.AsType[*mysql.MySQLError](err); ok && e.Number == accessDenied && t.lacksServerKey() {
		return fmt.Errorf("%w; if the password is correct, use TLS, "+
			"or set serverRSAPublicKeyFile or allowPublicKeyRetrieval=true", err)
	}
	return err
}
