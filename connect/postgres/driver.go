package postgres

import (
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ottla.dev/ottla/connect"
)

// Debezium passes connection properties on to pgJDBC, PostgreSQL's JDBC driver. This connector uses pgx, so it has to
// translate them. Ignoring database.ssl=true, for example, would silently turn off certificate verification. Each
// pgJDBC parameter that affects security or the records is therefore either applied or rejected here.

// Debezium accepts a pgJDBC parameter under either of these prefixes.
const (
	databasePrefix = "database."
	driverPrefix   = "driver."
)

func driverProperties() connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name:   "database.ssl",
			Values: []string{"true", "false"},
			Doc:    "`true` or an empty value means `database.sslmode=verify-full`, unless that property is set.",
		},
		{
			Name:    "database.sslNegotiation",
			Default: "postgres",
			Values:  []string{"postgres", "direct"},
			Doc: "With `direct`, a connection starts with the TLS handshake. " +
				"It needs PostgreSQL 17 and `database.sslmode=require` or stronger.",
		},
		{
			Name:    "database.channelBinding",
			Default: "prefer",
			Values:  []string{"disable", "prefer", "require"},
			Doc:     "Whether SCRAM authentication is bound to the TLS connection.",
		},
		{
			Name: "database.requireAuth",
			Doc:  "The authentication methods that the server may request, as in libpq's `require_auth`.",
		},
		{
			Name:    "database.targetServerType",
			Default: "any",
			Values: []string{
				"any", "primary", "master", "secondary", "slave", "preferPrimary", "preferSecondary", "preferSlave",
			},
			Doc: "Whether the server must be a primary or a standby. A preference has no effect, because there is one host.",
		},
		{Name: "database.options", Doc: "Options for the server's process, such as `-c role=capture`."},
		{Name: "database.currentSchema", Doc: "The `search_path` for the statements in other properties."},
	}
}

func unsupportedDriverProperties() connect.ConfigDef {
	const noClasses = "Java classes cannot be loaded"
	return connect.ConfigDef{
		{Name: "database.sslhostnameverifier", Unsupported: noClasses + "; use database.sslmode=verify-full"},
		{Name: "database.sslpasswordcallback", Unsupported: noClasses + "; use database.sslpassword"},
		{Name: "database.authenticationPluginClassName", Unsupported: noClasses + "; use database.password"},
		{Name: "database.socketFactory", Unsupported: noClasses + "; connect through a proxy"},
		{Name: "database.service", Unsupported: "service files are not read; set their parameters as properties"},
		{Name: "database.localSocketAddress", Unsupported: "the system chooses the local address"},
	}
}

// driverLimits are the parameters of which only some values are supported.
func driverLimits() connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name:   "database.gssEncMode",
			Values: []string{"disable", "allow", "prefer"},
			Doc:    "Connections never use GSSAPI encryption, so `require` is rejected. Use `database.sslmode`.",
		},
		{
			Name:   "database.readOnlyMode",
			Values: []string{"ignore", "transaction"},
			Doc:    "These values have no effect. In place of `always`, use `database.options=-c default_transaction_read_only=on`.",
		},
	}
}

// withDriverAliases lets the parameters of a connection have either prefix.
func withDriverAliases(def connect.ConfigDef) connect.ConfigDef {
	for i, p := range def {
		if name, ok := strings.CutPrefix(p.Name, databasePrefix); ok && !p.Ignored {
			def[i].Aliases = append(p.Aliases, driverPrefix+name)
		}
	}
	return def
}

// checkDriverProperties reports the parameters that contradict each other.
func checkDriverProperties(cfg connect.Config) (problems []connect.Problem) {
	original := cfg.Original()
	for _, p := range properties() {
		name, _ := strings.CutPrefix(p.Name, databasePrefix)
		alias := driverPrefix + name
		if value, ok := original[alias]; ok && name != p.Name && !p.Ignored && value != original[p.Name] {
			message := fmt.Sprintf("%s has another value; remove one of the two", p.Name)
			problems = append(problems, connect.Problem{Property: alias, Message: message})
		}
	}
	mode := sslMode(cfg)
	if cfg.String("database.sslNegotiation") == "direct" && mode != "require" && !strings.HasPrefix(mode, "verify-") {
		problems = append(problems, connect.Problem{
			Property: "database.sslNegotiation",
			Message:  "direct needs database.sslmode=require, verify-ca or verify-full",
		})
	}
	return problems
}

// sslMode returns the effective TLS mode. As in pgJDBC, database.ssl implies verify-full if it is true or empty and
// database.sslmode is not set.
func sslMode(cfg connect.Config) string {
	original := cfg.Original()
	_, hasSSL := original["database.ssl"]
	if hasSSL && cfg.String("database.ssl") != "false" && strings.TrimSpace(original["database.sslmode"]) == "" {
		return "verify-full"
	}
	return cfg.String("database.sslmode")
}

func applyDriverProperties(c *pgconn.Config, cfg connect.Config) {
	c.SSLNegotiation = cfg.String("database.sslNegotiation")
	c.ChannelBinding = cfg.String("database.channelBinding")
	c.RequireAuth = cfg.String("database.requireAuth")
	switch cfg.String("database.targetServerType") {
	case "primary", "master":
		c.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsPrimary
	case "secondary", "slave":
		c.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsStandby
	}
	// configureSession runs after these options apply, so they cannot change the text formats that the decoders expect.
	if options := cfg.String("database.options"); options != "" {
		c.RuntimeParams["options"] = options
	}
}
