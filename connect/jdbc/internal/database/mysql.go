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
	return errors.Join(
		t.mysqlTLS(),
		t.parseTimeouts(time.Millisecond),
		t.checkValues("transactionIsolation", "READ-UNCOMMITTED READ-COMMITTED REPEATABLE-READ SERIALIZABLE "+
			"READ_UNCOMMITTED READ_COMMITTED REPEATABLE_READ"),
		t.checkParams(mysqlRules()),
	)
}

// YearIsDate reports whether MySQL's YEAR is read as a date, and not as a number.
func (t *Target) YearIsDate() bool { return !t.isFalse("yearIsDateType") }

// tinyIntIsBoolean reports whether the Java driver describes TINYINT(1) as BOOLEAN. MariaDB's does by
// default. MySQL's describes it as BIT, which the source reads as a number.
func (t *Target) tinyIntIsBoolean() bool {
	const name = "transformedBitIsBoolean"
	return !t.isFalse("tinyInt1isBit") && (t.isTrue(name) || t.mariaDB && !t.isFalse(name))
}

// ZeroDateIsNull reports whether MySQL's date 0000-00-00 is read as null.
func (t *Target) ZeroDateIsNull() bool {
	return strings.EqualFold(strings.ReplaceAll(t.params["zerodatetimebehavior"], "_", ""), "convertToNull")
}

// openMySQL connects to the first host that accepts. As in MySQL's Java driver, the hosts after the
// first are only read by default, because a replica may accept writes that its source never gets.
func (t *Target) openMySQL(ctx context.Context, env connect.Env, access Access) (session, error) {
	var errs []error
	for _, address := range t.hosts {
		s, err := t.openMySQLHost(ctx, env, address, access)
		if err == nil {
			return s, nil
		}
		errs = append(errs, err)
		if len(t.hosts) > 1 && access == ReadWrite && !t.mariaDB && !t.isFalse("failOverReadOnly") {
			return nil, fmt.Errorf("%w; to write to the other hosts, set failOverReadOnly=false", err)
		}
	}
	return nil, errors.Join(errs...)
}

func (t *Target) openMySQLHost(
	ctx context.Context, env connect.Env, address string, access Access,
) (_ session, err error) {
	l := &link{timeout: t.timeout, control: t.control}
	// The driver's AllowAllFiles stays off and no file is registered, so LOAD DATA LOCAL fails.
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
	c.AllowFallbackToPlaintext = t.tlsMode == tlsPrefer
	host, _, _ := net.SplitHostPort(address)
	if c.TLS, err = t.secure.Config(env.Host, host); err != nil {
		return nil, err
	}
	if t.CreatesDatabase() && access == ReadWrite {
		c.DBName = ""
	}
	if err := c.Apply(mysql.TinyInt1IsBool(access == ReadOnly && t.tinyIntIsBoolean())); err != nil {
		return nil, err
	}
	connector, err := t.mysqlConnector(env.Host, c)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, t.connectTimeout)
	defer cancel()
	defer l.watch(ctx)()
	conn, err := connector.Connect(ctx)
	if err != nil {
		return nil, t.explainDenial(err)
	}
	s := &driverSession{dialect: MySQL, conn: conn, link: l}
	for _, statement := range t.mysqlSetup(access) {
		if err := s.Exec(ctx, statement); err != nil {
			s.Close()
			return nil, err
		}
	}
	return s, nil
}

// mysqlSetup returns the statements that prepare a new session.
func (t *Target) mysqlSetup(access Access) []string {
	setup := []string{"SET NAMES utf8mb4", "SET SESSION net_write_timeout = 86400"}
	if collation := t.param("connectionCollation"); collation != "" {
		setup = append(setup, "SET SESSION collation_connection = "+MySQL.Literal(utf8mb4Collation(collation)))
	}
	if access == ReadWrite && t.timeout > 0 { // see BeginWrite
		setup = append(setup, fmt.Sprintf("SET SESSION wait_timeout = %d", max(60, int(t.timeout.Seconds()))))
	}
	if t.CreatesDatabase() && access == ReadWrite {
		setup = append(setup, "CREATE DATABASE IF NOT EXISTS "+MySQL.Quote(t.Database), "USE "+MySQL.Quote(t.Database))
	}
	if zone := t.sessionZone(); zone != "" {
		setup = append(setup, "SET SESSION time_zone = "+MySQL.Literal(zone))
	}
	if level := t.param("transactionIsolation"); level != "" { // mysqlParams has checked it
		words := strings.NewReplacer("-", " ", "_", " ").Replace(level)
		setup = append(setup, "SET SESSION TRANSACTION ISOLATION LEVEL "+words)
	}
	if variables := t.params["sessionvariables"]; variables != "" {
		setup = append(setup, "SET SESSION "+variables)
	}
	if access == ReadOnly {
		return setup
	}
	// Without a strict mode, the server would truncate values silently. It comes last, because an sql_mode
	// in sessionVariables replaces all modes.
	return append(setup,
		"SET SESSION sql_mode = CONCAT_WS(',', NULLIF(@@sql_mode, ''), 'STRICT_TRANS_TABLES', 'STRICT_ALL_TABLES')")
}

// utf8mb4Collation returns the collation with the same rules in the connection's character set. The
// server would replace the characters that another set lacks.
func utf8mb4Collation(collation string) string {
	_, rules, _ := strings.Cut(collation, "_")
	return "utf8mb4_" + cmp.Or(rules, "bin")
}

// sessionZone returns the time zone that the URL sets for the session, or "" to keep the server's.
func (t *Target) sessionZone() string {
	zone := t.param("connectionTimeZone", "serverTimezone")
	forced := t.isTrue("forceConnectionTimeZoneToSession")
	if short := t.param("timezone"); short != "" && zone == "" && t.mariaDB { // it stands for both parameters
		zone = short
		forced = !listed("disable disabled", short)
	}
	switch {
	case !forced || zone == "SERVER":
		return ""
	case zone == "" || listed("UTC LOCAL auto", zone): // a server knows names only if its time zone tables are loaded
		return "+00:00"
	}
	return zone
}

// CreatesDatabase reports whether a ReadWrite connection creates a missing MySQL database.
func (t *Target) CreatesDatabase() bool {
	return t.isTrue("createdatabaseifnotexist") && t.Database != ""
}
