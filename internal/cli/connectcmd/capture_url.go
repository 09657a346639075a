package connectcmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// The connectors of change capture.
const (
	postgresClass = "io.debezium.connector.postgresql.PostgresConnector"
	mySQLClass    = "io.debezium.connector.mysql.MySqlConnector"
	mariaDBClass  = "io.debezium.connector.mariadb.MariaDbConnector"
	mongoClass    = "io.debezium.connector.mongodb.MongoDbConnector"
)

// databasePasswordEnv has the password of any kind of database.
const databasePasswordEnv = "OTTLA_DATABASE_PASSWORD" //nolint:gosec // the name of a variable

// errMalformedURL quotes nothing, because any part of a malformed URL may be a part of its password.
var errMalformedURL = errors.New("invalid URL: expected SCHEME://USER:PASSWORD@HOST:PORT/DATABASE?OPTION=VALUE, " +
	"with one host; ? and % in a password, and @ in an option, must be percent-encoded, as %3F, %25 and %40")

// A databaseURL is a parsed URL of a database, completed from the environment.
type databaseURL struct {
	class          string
	user, password string
	host, port     string // for MongoDB, host has all hosts with their ports
	database       string
	// schema is that of a table of PostgreSQL whose name has none. It is "" unless the URL names one.
	schema string
	// properties are those of the connector that the options stand for. MySQL's names apply to MariaDB too.
	properties map[string]string
	unused     []string // options without effect

	scheme, query string // as written; MongoDB's connector takes them
}

// parseDatabaseURL is more lenient than url.Parse, because users paste passwords without encoding them.
func parseDatabaseURL(text string, getenv func(string) string) (u databaseURL, err error) {
	scheme, rest, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(text), "jdbc:"), "://")
	u = databaseURL{scheme: strings.ToLower(scheme), properties: map[string]string{}}
	kind, _, _ := strings.Cut(u.scheme, "+") // as in mongodb+srv, and SQLAlchemy's postgresql+psycopg
	u.class = map[string]string{
		"postgres": postgresClass, "postgresql": postgresClass, "mysql": mySQLClass, "mysql2": mySQLClass,
		"mariadb": mariaDBClass, "mongodb": mongoClass,
	}[kind]
	if u.class == "" {
		return u, errors.New("the URL must start with postgres://, mysql://, mariadb://, mongodb:// or mongodb+srv://")
	}
	rest, u.query, _ = strings.Cut(rest, "?")
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		u.user, u.password, _ = strings.Cut(rest[:at], ":")
		rest = rest[at+1:]
	}
	u.host, u.database, _ = strings.Cut(rest, "/")
	for _, part := range []*string{&u.user, &u.password, &u.database} {
		if *part, err = url.PathUnescape(*part); err != nil {
			return u, errMalformedURL
		}
	}
	options, err := parseOptions(u.query)
	if err == nil && u.class != mongoClass {
		err = u.splitPort()
	}
	switch {
	case err != nil:
	case u.class == postgresClass:
		err = u.applyPostgres(options, getenv)
	case u.class != mongoClass:
		err = u.applyMySQL(options, getenv)
	}
	u.password = cmp.Or(u.password, getenv(databasePasswordEnv))
	return u, err
}

// parseOptions returns the options by their names in lower case, without _ and -, in which drivers differ.
func parseOptions(query string) (map[string]string, error) {
	options := map[string]string{}
	for option := range strings.FieldsFuncSeq(query, func(r rune) bool { return r == '&' }) {
		name, escaped, hasValue := strings.Cut(option, "=")
		value, err := url.PathUnescape(escaped)
		name = strings.NewReplacer("_", "", "-", "").Replace(strings.ToLower(name))
		// An @ ends a password that has a ?, unless the option is one in which providers write it.
		mayHaveAt := name == "user" || strings.HasSuffix(name, "name") || strings.HasSuffix(name, "password")
		endsPassword := strings.Contains(escaped, "@") && !mayHaveAt
		if err != nil || !hasValue || strings.ContainsAny(name, "@/") || endsPassword {
			return nil, errMalformedURL
		}
		options[name] = value
	}
	return options, nil
}

func (u *databaseURL) splitPort() error {
	if host, port, err := net.SplitHostPort(u.host); err == nil {
		u.host = host
		u.port = port
	}
	u.host = strings.Trim(u.host, "[]")
	_, err := strconv.ParseUint(cmp.Or(u.port, "0"), 10, 16)
	isName := !strings.ContainsAny(u.host, ":,%()")
	if err != nil || (!isName && net.ParseIP(u.host) == nil) {
		return errMalformedURL
	}
	return nil
}

// take removes options, and returns the first value among them.
func take(options map[string]string, names ...string) (value string) {
	for _, name := range names {
		value = cmp.Or(value, options[name])
		delete(options, name)
	}
	return value
}

func (u *databaseURL) applyPostgres(options map[string]string, getenv func(string) string) error {
	u.user = cmp.Or(take(options, "user"), u.user, getenv("PGUSER"), getenv("USER"))
	u.password = cmp.Or(take(options, "password"), u.password, getenv("PGPASSWORD"))
	u.host = cmp.Or(take(options, "host"), u.host, getenv("PGHOST"), "localhost")
	u.port = cmp.Or(take(options, "port"), u.port, getenv("PGPORT"), "5432")
	u.database = cmp.Or(take(options, "dbname"), u.database, getenv("PGDATABASE"), u.user)
	u.schema, _, _ = strings.Cut(take(options, "schema", "currentschema"), ",") // a search path
	if strings.HasPrefix(u.host, "/") {
		return errors.New("the connector cannot use a Unix socket; name a host in the URL")
	}
	for _, o := range []struct{ option, variable, property string }{
		{"ssl", "", "database.ssl"},
		{"sslmode", "PGSSLMODE", "database.sslmode"},
		{"sslrootcert", "PGSSLROOTCERT", "database.sslrootcert"},
		{"sslcert", "PGSSLCERT", "database.sslcert"},
		{"sslkey", "PGSSLKEY", "database.sslkey"},
		{"sslnegotiation", "PGSSLNEGOTIATION", "database.sslNegotiation"},
		{"channelbinding", "PGCHANNELBINDING", "database.channelBinding"},
		{"requireauth", "PGREQUIREAUTH", "database.requireAuth"},
		{"gssencmode", "PGGSSENCMODE", "database.gssEncMode"},
		{"options", "PGOPTIONS", "database.options"},
	} {
		if value := cmp.Or(take(options, o.option), getenv(o.variable)); value != "" {
			u.properties[o.property] = value
		}
	}
	if u.properties["database.sslrootcert"] == "system" { // the connector's default
		delete(u.properties, "database.sslrootcert")
		u.properties["database.sslmode"] = cmp.Or(u.properties["database.sslmode"], "verify-full")
	}
	if u.properties["database.sslmode"] == "no-verify" { // node-postgres
		u.properties["database.sslmode"] = "require"
	}
	return u.finish(options, "database.sslrootcert", "database.sslcert", "database.sslkey")
}

// mySQLModes returns the values of database.ssl.mode by the words that drivers have for them.
func mySQLModes() map[string]string {
	return map[string]string{
		"disabled": "disabled", "disable": "disabled", "false": "disabled", "0": "disabled",
		"preferred": "preferred", "prefer": "preferred",
		"required": "required", "require": "required", "trust": "required", "skip_verify": "required",
		"accept_invalid_certs": "required", `{"rejectunauthorized":false}`: "required",
		"verify_ca":       "verify_ca",
		"verify_identity": "verify_identity", "verify_full": "verify_identity", "strict": "verify_identity",
		"true": "verify_identity", "1": "verify_identity", `{"rejectunauthorized":true}`: "verify_identity",
	}
}

func (u *databaseURL) applyMySQL(options map[string]string, getenv func(string) string) error {
	u.user = cmp.Or(take(options, "user"), u.user, getenv("USER"))
	u.password = cmp.Or(take(options, "password"), u.password, getenv("MYSQL_PWD"))
	u.host = cmp.Or(u.host, getenv("MYSQL_HOST"), "localhost")
	u.port = cmp.Or(u.port, getenv("MYSQL_TCP_PORT"), "3306")
	mode := take(options, "sslmode", "sslaccept", "ssl", "tls")
	// In the JDBC drivers, these verify nothing by themselves.
	encrypts := take(options, "requiressl", "usessl")
	verifies := IsTrue(take(options, "verifyservercertificate"))
	if file := take(options, "sslca"); file != "" {
		u.properties["database.ssl.truststore"] = file
		verifies = true
	}
	switch {
	case mode != "":
	case verifies:
		mode = "verify_ca"
	case IsTrue(encrypts):
		mode = "required"
	}
	if mode != "" {
		known := mySQLModes()[strings.ReplaceAll(strings.ToLower(mode), "-", "_")]
		if known == "" {
			return fmt.Errorf("unknown TLS mode %.40q in the URL: use ssl-mode=REQUIRED, VERIFY_CA or VERIFY_IDENTITY",
				mode)
		}
		u.properties["database.ssl.mode"] = known
	}
	return u.finish(options, "database.ssl.truststore")
}

// finish takes the options that are left, and the properties with paths, which a worker would resolve in its own
// directory. An option is ignored unless it may be about security.
func (u *databaseURL) finish(options map[string]string, paths ...string) (err error) {
	for _, name := range slices.Sorted(maps.Keys(options)) {
		if strings.Contains(name, "ssl") || strings.Contains(name, "tls") || strings.Contains(name, "cert") {
			return fmt.Errorf("the URL's option %s is not supported; set the connector's property with --set", name)
		}
		u.unused = append(u.unused, name)
	}
	for _, name := range paths {
		if u.properties[name] != "" && err == nil {
			u.properties[name], err = filepath.Abs(u.properties[name])
		}
	}
	return err
}

// checkUser returns an error if the database needs a user, and neither the URL nor the environment has one.
func (u *databaseURL) checkUser() error {
	if u.user != "" || u.class == mongoClass {
		return nil
	}
	fix := fmt.Sprintf("add the user to the URL, as in %s://USER@HOST/DATABASE", u.scheme)
	if u.class == postgresClass {
		fix += ", or set PGUSER"
	}
	return errors.New("no database user: " + fix)
}

// passwordVariable returns the environment variable in which the database's own clients expect the password.
func (u *databaseURL) passwordVariable() string {
	switch u.class {
	case postgresClass:
		return "PGPASSWORD"
	case mongoClass:
		return databasePasswordEnv
	}
	return "MYSQL_PWD"
}

// connection returns the properties with which the connector connects. With hide, they refer to a variable instead of
// holding the password.
func (u *databaseURL) connection(hide bool) map[string]string {
	password := u.password
	if hide && password != "" {
		password = "${env:" + u.passwordVariable() + "}"
	}
	if u.class == mongoClass {
		return map[string]string{mongoURLProperty: u.mongoURL(password, hide)}
	}
	config := maps.Clone(u.properties)
	config["database.hostname"] = u.host
	config["database.port"] = u.port
	config["database.user"] = u.user
	if password != "" {
		config["database.password"] = password
	}
	if u.class == postgresClass {
		config["database.dbname"] = u.database
	}
	if mode := config["database.ssl.mode"]; u.class == mariaDBClass && mode != "" {
		config["database.ssl.mode"] = cmp.Or(map[string]string{
			"required": "trust", "verify_ca": "verify-ca", "verify_identity": "verify-full",
		}[mode], "disable")
	}
	return config
}

// mongoURL keeps the credentials in the connection string, whose database and DNS records decide their authSource.
func (u *databaseURL) mongoURL(password string, hide bool) string {
	escape := func(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }
	login := escape(u.user)
	if !hide {
		password = escape(password)
	}
	if password != "" {
		login += ":" + password
	}
	if login != "" {
		login += "@"
	}
	options := strings.Split(u.query, "&")
	for i, option := range options {
		name, value, _ := strings.Cut(option, "=")
		switch {
		case !hide:
		case strings.Contains(strings.ToLower(name), "password"):
			options[i] = name + "=${env:OTTLA_KEY_PASSWORD}"
		case strings.Contains(strings.ToUpper(value), "AWS_SESSION_TOKEN"):
			options[i] = name + "=AWS_SESSION_TOKEN:${env:AWS_SESSION_TOKEN}"
		}
	}
	address := u.scheme + "://" + login + u.host + "/" + url.PathEscape(u.database)
	return strings.TrimSuffix(address+"?"+strings.Join(options, "&"), "?")
}
