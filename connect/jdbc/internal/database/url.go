package database

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
)

// Target is a database, with the parameters of its connections. Its errors and its String method
// never contain the URL, which may contain a password.
type Target struct {
	Dialect  Dialect
	Database string   // the path, for SQLite
	Warnings []string // about parameters that are unknown

	hosts                   []string          // host:port
	params                  map[string]string // by lower-case name
	tlsMode                 string            // in PostgreSQL's terms
	timeout, connectTimeout time.Duration
}

// ParseURL parses a JDBC URL. properties are driver properties such as user and password; the
// URL's own take precedence. timeout applies to a silent connection unless socketTimeout is set.
func ParseURL(text string, properties map[string]string, timeout time.Duration) (*Target, error) {
	t := &Target{params: map[string]string{}, timeout: timeout, connectTimeout: 30 * time.Second}
	for name, value := range properties {
		if value != "" {
			t.params[strings.ToLower(name)] = value
		}
	}
	rest, isJDBC := strings.CutPrefix(text, "jdbc:")
	driver, rest, _ := strings.Cut(rest, ":")
	rest, query, _ := strings.Cut(rest, "?")
	for pair := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(pair, "=")
		value, err := url.QueryUnescape(value)
		if err != nil {
			return nil, errors.New("invalid percent-encoding in a parameter of the URL; write % as %25")
		}
		if name != "" {
			t.params[strings.ToLower(name)] = value
		}
	}
	var err error
	switch {
	case isJDBC && driver == "postgresql":
		err = errors.Join(t.parseAddress(rest, "5432"), t.postgresParams())
	case isJDBC && (driver == "mysql" || driver == "mariadb"):
		t.Dialect = MySQL
		err = errors.Join(t.parseAddress(rest, "3306"), t.mysqlParams())
	case isJDBC && driver == "sqlite":
		t.Dialect = SQLite
		err = t.parseSQLite(rest)
	default:
		err = errors.New(
			"unsupported database: the URL must start with jdbc:postgresql, jdbc:mysql, jdbc:mariadb or jdbc:sqlite",
		)
	}
	if err != nil {
		return nil, err
	}
	return t, nil
}

// String names the database without its credentials.
func (t *Target) String() string {
	if t.Dialect == SQLite {
		return "SQLite database " + t.Database
	}
	return [...]string{Postgres: "PostgreSQL", MySQL: "MySQL"}[t.Dialect] + " at " + strings.Join(t.hosts, ",")
}

// parseAddress parses "//host:port,host:port/database" or "database".
func (t *Target) parseAddress(text, defaultPort string) (err error) {
	hosts := ""
	database := text
	if rest, ok := strings.CutPrefix(text, "//"); ok {
		hosts, database, _ = strings.Cut(rest, "/")
	}
	if strings.ContainsAny(text, "@;(&=") || strings.Contains(database, "/") {
		return errors.New(
			"unsupported form of URL; use jdbc:DRIVER://HOST:PORT/DATABASE?NAME=VALUE, and set the user and the password as properties",
		)
	}
	if t.Database, err = url.PathUnescape(database); err != nil {
		return errors.New("invalid percent-encoding in the database name of the URL")
	}
	for address := range strings.SplitSeq(hosts, ",") {
		host, port, err := net.SplitHostPort(address)
		if err != nil {
			host = strings.Trim(address, "[]")
			port = defaultPort
		}
		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
			return errors.New("invalid port in the URL; it must be a number from 1 to 65535")
		}
		if host == "" {
			host = "localhost"
		}
		t.hosts = append(t.hosts, net.JoinHostPort(host, port))
	}
	return nil
}

// checkParams rejects the unsupported parameters, unless they are off, and warns about those that
// are not known. Both lists are separated by spaces.
func (t *Target) checkParams(known, unsupported, remedy string) error {
	has := func(list, name string) bool { return slices.Contains(strings.Fields(strings.ToLower(list)), name) }
	for _, name := range slices.Sorted(maps.Keys(t.params)) {
		switch value := strings.ToLower(t.params[name]); {
		case has(unsupported, name) && value != "false" && value != "":
			return fmt.Errorf("the driver parameter %s is not supported; %s", name, remedy)
		case !has(known, name) && !has(unsupported, name) && name != "user" && name != "password":
			t.Warnings = append(t.Warnings, fmt.Sprintf("unknown driver parameter %.60q is ignored", name))
		}
	}
	return nil
}

func (t *Target) isTrue(name string) bool {
	return strings.EqualFold(t.params[name], "true") || strings.EqualFold(t.params[name], "yes")
}

// parseTimeouts reads socketTimeout, where 0 means none, and connectTimeout.
func (t *Target) parseTimeouts(unit time.Duration) error {
	for _, name := range []string{"sockettimeout", "logintimeout", "connecttimeout"} {
		text, ok := t.params[name]
		if !ok {
			continue
		}
		n, err := strconv.ParseUint(text, 10, 31)
		if err != nil {
			return fmt.Errorf("invalid driver parameter %s: it must be a number that is not negative", name)
		}
		if d := min(time.Duration(n)*unit, 20*24*time.Hour); name == "sockettimeout" {
			t.timeout = d
		} else if d > 0 {
			t.connectTimeout = d
		}
	}
	return nil
}

// tlsConfig returns the TLS configuration for a host, or nil if TLS is off.
func (t *Target) tlsConfig(env connect.Env, host string) (*tls.Config, error) {
	if t.tlsMode == "disable" {
		return nil, nil
	}
	var files [3][]byte
	for i, name := range []string{"sslrootcert", "sslcert", "sslkey"} {
		if path := t.params[name]; path != "" {
			var err error
			if files[i], err = connect.ReadFile(env.Host, path); err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	roots := files[0]
	cert := files[1]
	key := files[2]
	c := &tls.Config{ServerName: host, MinVersion: tls.VersionTLS12, InsecureSkipVerify: t.tlsMode != "verify-full"} //nolint:gosec // as the URL specifies
	if roots != nil {
		if c.RootCAs = x509.NewCertPool(); !c.RootCAs.AppendCertsFromPEM(roots) {
			return nil, errors.New("sslrootcert: the file contains no PEM certificate")
		}
	}
	if t.tlsMode == "verify-ca" {
		c.VerifyConnection = func(state tls.ConnectionState) error {
			options := x509.VerifyOptions{Roots: c.RootCAs, Intermediates: x509.NewCertPool()}
			for _, intermediate := range state.PeerCertificates[1:] {
				options.Intermediates.AddCert(intermediate)
			}
			_, err := state.PeerCertificates[0].Verify(options)
			return err
		}
	}
	if cert != nil || key != nil {
		if block, _ := pem.Decode(key); block == nil { // the Java driver's keys are PKCS #8 in DER
			key = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
		}
		pair, err := tls.X509KeyPair(cert, key)
		if err != nil {
			return nil, fmt.Errorf("sslcert and sslkey: %w", err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}
