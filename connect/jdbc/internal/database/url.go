package database

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// Target is a database, with the parameters of its connections. Its errors and its String method
// never contain the URL, which may contain a password.
type Target struct {
	Dialect  Dialect
	Database string   // the path, for SQLite
	Warnings []string // about parameters that are unknown or have no effect
	// SourceWarnings are about the parameters that would change what is read, and have no effect.
	SourceWarnings []string

	hosts                   []string          // host:port
	params                  map[string]string // by lower-case name
	mariaDB                 bool              // the URL is for MariaDB's Java driver
	timeout, connectTimeout time.Duration
	tlsOptions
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
	t.mariaDB = driver == "mariadb" || driver == "mysql" && strings.Contains(query, "permitMysqlScheme")
	unescape := url.QueryUnescape
	if t.mariaDB { // its driver does not read + as a space
		unescape = url.PathUnescape
	}
	for pair := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(pair, "=")
		value, err := unescape(value)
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
			"unsupported database: the URL must start with jdbc:postgresql, jdbc:mysql, jdbc:mariadb or jdbc:sqlite")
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
			"unsupported form of URL; use jdbc:DRIVER://HOST:PORT/DATABASE?NAME=VALUE, and set the user and the password as properties")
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
		t.hosts = append(t.hosts, net.JoinHostPort(cmp.Or(host, "localhost"), port))
	}
	return nil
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
