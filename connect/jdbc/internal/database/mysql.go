package database

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"ottla.dev/ottla/connect"
)

func (t *Target) mysqlParams() error {
	mode := strings.ToLower(t.params["sslmode"])
	switch {
	case mode != "":
	case strings.EqualFold(t.params["usessl"], "false"):
		mode = "disabled"
	case t.isTrue("verifyservercertificate"):
		mode = "verify_ca"
	case t.isTrue("requiressl") || t.isTrue("usessl"):
		mode = "required"
	default:
		mode = "preferred"
	}
	t.tlsMode = map[string]string{
		"disabled": "disable", "preferred": "prefer", "required": "require", "verify_ca": "verify-ca",
		"verify_identity": "verify-full",
		"disable":         "disable", "trust": "require", "verify-ca": "verify-ca", "verify-full": "verify-full", // of MariaDB's driver
	}[mode]
	if t.tlsMode == "" {
		return errors.New("invalid sslMode: it must be DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY")
	}
	if path := t.params["serversslcert"]; path != "" {
		t.params["sslrootcert"] = path
	}
	return errors.Join(t.parseTimeouts(time.Millisecond), t.checkParams(
		"sslMode useSSL requireSSL verifyServerCertificate serverSslCert sslrootcert sslcert sslkey socketTimeout "+
			"connectTimeout sessionVariables "+
			"zeroDateTimeBehavior serverTimezone connectionTimeZone forceConnectionTimeZoneToSession "+
			"createDatabaseIfNotExist allowPublicKeyRetrieval "+
			"useUnicode characterEncoding autoReconnect rewriteBatchedStatements useCursorFetch defaultFetchSize "+
			"useServerPrepStmts cachePrepStmts "+
			"prepStmtCacheSize prepStmtCacheSqlLimit nullCatalogMeansCurrent nullDatabaseMeansCurrent tcpKeepAlive "+
			"useLegacyDatetimeCode tinyInt1isBit "+
			"useJDBCCompliantTimezoneShift enabledTLSProtocols tlsVersions allowMultiQueries useCompression",
		"allowLoadLocalInfile allowLoadLocalInfileInPath allowLocalInfile allowUrlInLocalInfile socketFactory localSocket pipe "+
			"trustCertificateKeyStoreUrl clientCertificateKeyStoreUrl trustStore keyStore",
		"the connector uses TCP and reads no files other than the PEM files in sslrootcert, sslcert and sslkey"))
}

// ZeroDateIsNull reports whether MySQL's date 0000-00-00 is read as null.
func (t *Target) ZeroDateIsNull() bool {
	return strings.EqualFold(strings.ReplaceAll(t.params["zerodatetimebehavior"], "_", ""), "convertToNull")
}

// openMySQL connects to the first host that accepts.
func (t *Target) openMySQL(ctx context.Context, env connect.Env, access Access) (session, error) {
	var errs []error
	for _, address := range t.hosts {
		s, err := t.openMySQLHost(ctx, env, address, access)
		if err == nil {
			return s, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

func (t *Target) openMySQLHost(
	ctx context.Context, env connect.Env, address string, access Access,
) (_ session, err error) {
	l := &link{timeout: t.timeout}
	c := mysql.NewConfig()
	c.User = t.params["user"]
	c.Passwd = t.params["password"]
	c.Net = "tcp"
	c.Addr = address
	c.DBName = t.Database
	c.DialFunc = l.dial
	c.Logger = slog.NewLogLogger(env.Log.Handler(), slog.LevelWarn)
	c.ClientFoundRows = true
	c.MaxAllowedPacket = 0
	c.AllowFallbackToPlaintext = t.tlsMode == "prefer"
	host, _, _ := net.SplitHostPort(address)
	if c.TLS, err = t.tlsConfig(env, host); err != nil {
		return nil, err
	}
	// The driver's AllowAllFiles stays off and no file is registered, so LOAD DATA LOCAL fails.
	// Without a strict mode, the server would truncate values silently.
	setup := []string{
		"SET NAMES utf8mb4",
		"SET SESSION sql_mode = CONCAT_WS(',', NULLIF(@@sql_mode, ''), 'STRICT_TRANS_TABLES'), net_write_timeout = 86400",
	}
	if access == ReadWrite && t.timeout > 0 { // see BeginWrite
		setup = append(setup, fmt.Sprintf("SET SESSION wait_timeout = %d", max(60, int(t.timeout.Seconds()))))
	}
	if t.CreatesDatabase() && access == ReadWrite {
		c.DBName = ""
		setup = append(setup, "CREATE DATABASE IF NOT EXISTS "+MySQL.Quote(t.Database), "USE "+MySQL.Quote(t.Database))
	}
	zone := cmp.Or(t.params["connectiontimezone"], t.params["servertimezone"])
	if t.isTrue("forceconnectiontimezonetosession") && zone != "SERVER" {
		if zone == "UTC" || zone == "LOCAL" || zone == "" { // a server knows names only if its time zone tables are loaded
			zone = "+00:00"
		}
		setup = append(setup, "SET SESSION time_zone = "+MySQL.Literal(zone))
	}
	if variables := t.params["sessionvariables"]; variables != "" {
		setup = append(setup, "SET SESSION "+variables)
	}
	if err := c.Apply(mysql.TinyInt1IsBool(false)); err != nil {
		return nil, err
	}
	connector, err := mysql.NewConnector(c)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, t.connectTimeout)
	defer cancel()
	defer l.watch(ctx)()
	conn, err := connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	s := &driverSession{dialect: MySQL, conn: conn, link: l}
	for _, statement := range setup {
		if err := s.Exec(ctx, statement); err != nil {
			s.Close()
			return nil, err
		}
	}
	return s, nil
}

// CreatesDatabase reports whether a ReadWrite connection creates a missing MySQL database.
func (t *Target) CreatesDatabase() bool {
	return t.isTrue("createdatabaseifnotexist") && t.Database != ""
}
