package mysql

import (
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
)

// This file handles the JDBC driver options in a configuration that was written for Debezium. Debezium passes every
// property that starts with "database." or "driver." to its driver, but this connector has no JDBC driver. Ignoring
// them all would be unsafe: a user who set database.requireSSL=true could get an unencrypted connection.
//
// An option that requests TLS therefore raises the default of database.ssl.mode. An option that requests other
// protection or another network route is rejected with a remedy, and the remaining options have no effect.

// driverOption is a property that Debezium would pass to its JDBC driver. name is the property without its prefix.
type driverOption struct {
	property    string
	name, value string // in lower case
}

func driverOptions(cfg connect.Config) (options []driverOption) {
	original := cfg.Original()
	for _, name := range slices.Sorted(maps.Keys(original)) {
		prefix, option, _ := strings.Cut(name, ".")
		value := strings.ToLower(strings.TrimSpace(original[name]))
		if prefix != "database" && prefix != "driver" || value == "" {
			continue
		}
		options = append(options, driverOption{property: name, name: strings.ToLower(option), value: value})
	}
	return options
}

// checkDriverOptions rejects the options that request security or a route that the connector would not provide. Options
// that only initialize a session get a warning.
func checkDriverOptions(cfg connect.Config) (problems []connect.Problem) {
	for _, o := range driverOptions(cfg) {
		if remedy := o.remedy(cfg); remedy != "" {
			problems = append(problems, connect.Problem{
				Property: o.property,
				Message:  "the option " + o.property + " of the JDBC driver is not supported; " + remedy,
				Warning:  o.name == "sessionvariables" || o.name == "initsql",
			})
		}
	}
	return problems
}

// tlsStrength ranks the modes that require TLS, by MySQL's names, from 0 upwards. It returns -1 for any other mode.
func tlsStrength(mode string) int {
	return slices.Index([]string{"required", "verify_ca", "verify_identity"}, mode)
}

// neededSSLMode returns the weakest TLS mode that satisfies the option, or "" if the option does not need TLS.
func (o driverOption) neededSSLMode(cfg connect.Config) string {
	switch o.name + "=" + o.value {
	case "requiressl=true", "requiressl=yes", "sslmode=required", "sslmode=trust",
		"allowpublickeyretrieval=false", "allowpublickeyretrieval=no": // TLS avoids fetching the server's RSA key
		return "required"
	case "verifyservercertificate=true", "verifyservercertificate=yes", "sslmode=verify_ca", "sslmode=verify-ca":
		return "verify_ca"
	case "sslmode=verify_identity", "sslmode=verify-full", "sslmode=verify_full", "sslmode=true", "sslmode=1":
		return "verify_identity"
	case "usessl=true", "usessl=1":
		if isMariaDB(cfg) { // in MySQL's driver it only prefers TLS
			return legacySSLMode(cfg)
		}
	}
	// The option pins the key that encrypts the password on a connection without TLS. With TLS that key is not used.
	if o.name == "serverrsapublickeyfile" {
		return "required"
	}
	return ""
}

// sslMode returns the mode of connections, by MySQL's name for it. Unless database.ssl.mode is set, the
// driver's options can make it stronger.
func sslMode(cfg connect.Config) string {
	mode := configuredSSLMode(cfg)
	if cfg.IsSet("database.ssl.mode") {
		return mode
	}
	for _, o := range driverOptions(cfg) {
		if needed := o.neededSSLMode(cfg); tlsStrength(needed) > tlsStrength(mode) {
			mode = needed
		}
	}
	return mode
}

// remedy returns the advice for an unsupported option. It returns "" if the connector satisfies the option, or can
// safely ignore it.
func (o driverOption) remedy(cfg connect.Config) string {
	// The mode can be too weak only if database.ssl.mode is set explicitly, and contradicts the option.
	if needed := o.neededSSLMode(cfg); tlsStrength(needed) > tlsStrength(sslMode(cfg)) {
		if isMariaDB(cfg) {
			needed = []string{"trust", "verify-ca", "verify-full"}[tlsStrength(needed)]
		}
		return "set database.ssl.mode=" + needed
	}
	switch o.name {
	case "trustcertificatekeystoreurl", "serversslcert", "truststore":
		return "name the file in database.ssl.truststore instead"
	case "clientcertificatekeystoreurl", "keystore":
		return "name the file in database.ssl.keystore instead"
	case "tlsversions", "enabledtlsprotocols", "enabledsslprotocolsuites":
		if !strings.Contains(o.value, "tlsv1.2") {
			return "TLS 1.2 and 1.3 are used, so limit the versions on the server, and remove the option"
		}
	case "tlsciphersuites", "enabledsslciphersuites":
		return "limit the cipher suites on the server, and remove the option"
	case "socketfactory", "socksproxyhost", "localsocket", "pipe", "tlssockettype":
		return "the connector connects straight to database.hostname, so run a proxy there, and remove the option"
	case "authenticationplugins", "disabledauthenticationplugins", "restrictedauth", "credentialtype", "wrapperplugins":
		return "the account decides how database.password is checked, so remove the option"
	case "sessionvariables", "initsql":
		return "use database.initial.statements instead"
	}
	return ""
}

// legacySSLMode returns the mode that useSsl stands for in MariaDB's driver, by MySQL's name for it.
func legacySSLMode(cfg connect.Config) string {
	enabled := map[string]bool{}
	for _, prefix := range []string{"database.", "driver."} {
		for option, value := range cfg.WithPrefix(prefix) {
			value = strings.TrimSpace(value)
			enabled[strings.ToLower(option)] = value == "1" || strings.EqualFold(value, "true")
		}
	}
	switch {
	case enabled["trustservercertificate"]:
		return "required"
	case enabled["disablesslhostnameverification"]:
		return "verify_ca"
	}
	return "verify_identity"
}

// ineffectiveFilters returns the properties whose names suggest that they select data, but that have no effect here.
func ineffectiveFilters() connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name:    "schema.include.list",
			Aliases: []string{"schema.whitelist"},
			Ignored: true,
			Doc:     "The server has no schemas within a database; use database.include.list.",
		},
		{
			Name:    "schema.exclude.list",
			Aliases: []string{"schema.blacklist"},
			Ignored: true,
			Doc:     "The server has no schemas within a database; use database.exclude.list.",
		},
		{
			Name:    "snapshot.new.tables",
			Default: "off",
			Ignored: true,
			Doc:     "To read tables that are added to the filters, start once with snapshot.mode=always.",
		},
	}
}

// checkIneffectiveFilters warns about each property of ineffectiveFilters that the configuration sets.
func checkIneffectiveFilters(cfg connect.Config) (problems []connect.Problem) {
	for _, p := range ineffectiveFilters() {
		if !strings.EqualFold(cfg.String(p.Name), p.Default) {
			message := p.Name + " has no effect. " + p.Doc
			problems = append(problems, connect.Problem{Property: p.Name, Message: message, Warning: true})
		}
	}
	return problems
}
