package mysql

import (
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
)

// checkDriverOptions rejects the options of the JDBC drivers that affect security or data. Debezium passes
// every property that starts with "database." or "driver." to its driver, and this connector has none.
func checkDriverOptions(cfg connect.Config) (problems []connect.Problem) {
	original := cfg.Original()
	for _, name := range slices.Sorted(maps.Keys(original)) {
		prefix, option, _ := strings.Cut(name, ".")
		value := strings.ToLower(strings.TrimSpace(original[name]))
		if prefix != "database" && prefix != "driver" || value == "" {
			continue
		}
		if remedy := driverRemedy(cfg, strings.ToLower(option), value); remedy != "" {
			problems = append(problems, connect.Problem{
				Property: name,
				Message:  "this option of the JDBC driver is not supported; " + remedy,
			})
		}
	}
	return problems
}

// driverRemedy returns what to do about an option, or "" if the connector does what it asks for or it
// is harmless. The option and its value are in lower case.
func driverRemedy(cfg connect.Config, option, value string) string {
	atLeast := func(mode string) string {
		modes := []string{"required", "verify_ca", "verify_identity"}
		needed := slices.Index(modes, mode)
		if slices.Index(modes, sslMode(cfg)) >= needed {
			return ""
		}
		if isMariaDB(cfg) {
			modes = []string{"trust", "verify-ca", "verify-full"}
		}
		return "set database.ssl.mode=" + modes[needed]
	}
	switch option + "=" + value {
	case "requiressl=true", "requiressl=yes", "sslmode=required", "sslmode=trust",
		"allowpublickeyretrieval=false", "allowpublickeyretrieval=no": // the key is requested only without TLS
		return atLeast("required")
	case "verifyservercertificate=true", "verifyservercertificate=yes", "sslmode=verify_ca", "sslmode=verify-ca":
		return atLeast("verify_ca")
	case "sslmode=verify_identity", "sslmode=verify-full", "sslmode=verify_full", "sslmode=true", "sslmode=1":
		return atLeast("verify_identity")
	case "usessl=true", "usessl=1":
		if isMariaDB(cfg) { // in MySQL's driver it only prefers TLS
			return atLeast(legacySSLMode(cfg))
		}
	}
	switch option {
	case "serverrsapublickeyfile":
		return atLeast("required")
	case "trustcertificatekeystoreurl", "serversslcert", "truststore":
		return "name the file in database.ssl.truststore instead"
	case "clientcertificatekeystoreurl", "keystore":
		return "name the file in database.ssl.keystore instead"
	case "tlsversions", "enabledtlsprotocols", "enabledsslprotocolsuites":
		if !strings.Contains(value, "tlsv1.2") {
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

// unsupportedFilters are properties that would select other rows if they had an effect.
func unsupportedFilters() connect.ConfigDef {
	return connect.ConfigDef{
		{
			Name:        "schema.include.list",
			Aliases:     []string{"schema.whitelist"},
			Unsupported: "the server has no schemas within a database; use database.include.list",
		},
		{
			Name:        "schema.exclude.list",
			Aliases:     []string{"schema.blacklist"},
			Unsupported: "the server has no schemas within a database; use database.exclude.list",
		},
		{
			Name:        "snapshot.new.tables",
			Default:     "off",
			Unsupported: "tables that are added to the filters are not read; start once with snapshot.mode=always",
		},
	}
}
