package client

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// This file checks a connection string before the driver sees it. Any user who may create a connector can set the
// string, and the driver would act on it with the worker's rights: tlsCAFile would open any file, and
// authMechanism=MONGODB-AWS would use the machine's cloud credentials. So ParseURI accepts only the options that it
// knows, and forDriver builds a new string from the harmless options.

const (
	plainScheme = "mongodb"
	srvScheme   = "mongodb+srv"
)

// URI is a checked connection string.
type URI struct {
	scheme   string
	userInfo string // escaped, with its @, or empty
	hosts    []string
	database string     // escaped
	options  url.Values // the options that the driver receives

	// The dialer applies the TLS options. The driver would open files outside the worker's allowed paths, and with
	// tlsInsecure it would skip more of the verification than the Java driver does.
	tls             string // "true", "false" or empty
	anyHostName     bool
	caFile          string
	keyFile         string
	keyFilePassword string
}

// CheckURI is the connect.Property.Check of a connection string.
func CheckURI(text string) error {
	_, err := ParseURI(text)
	return err
}

// ParseURI checks a connection string without resolving any name. The string can contain a password, so errors quote
// nothing of it but the name of an option.
func ParseURI(text string) (*URI, error) {
	scheme, rest, _ := strings.Cut(text, "://")
	if scheme != plainScheme && scheme != srvScheme {
		return nil, errors.New("a connection string must start with mongodb:// or mongodb+srv://")
	}
	u := &URI{scheme: scheme, options: url.Values{}}
	rest, query, _ := strings.Cut(rest, "?")
	authority, database, _ := strings.Cut(rest, "/")
	hostsAt := strings.LastIndexByte(authority, '@') + 1
	u.userInfo = authority[:hostsAt]
	u.hosts = strings.Split(authority[hostsAt:], ",")
	u.database = database
	// An unescaped delimiter in a password would move part of the password into the hosts or the database, which can
	// appear in messages.
	_, err := url.PathUnescape(u.userInfo + database)
	ambiguous := strings.Count(u.userInfo, ":") > 1 || strings.Count(u.userInfo, "@") > 1
	if err != nil || ambiguous || strings.Contains(database, "@") || slices.ContainsFunc(u.hosts, isInvalidHost) {
		return nil, errors.New("a connection string needs hosts of the form HOST or HOST:PORT, not Unix sockets, " +
			"and the characters : / ? @ % in a user name or password must be percent-encoded")
	}
	for option := range strings.FieldsFuncSeq(query, func(r rune) bool { return r == '&' || r == ';' }) {
		name, escaped, ok := strings.Cut(option, "=")
		value, err := url.QueryUnescape(escaped)
		// Only a name that consists of letters may be quoted in the error below.
		if !ok || err != nil || strings.TrimFunc(name, isLetter) != "" {
			return nil, errors.New("the options of a connection string must have the form NAME=VALUE")
		}
		if err := u.setOption(strings.ToLower(name), value); err != nil {
			return nil, fmt.Errorf("the option %s %w", name, err)
		}
	}
	return u, nil
}

func isLetter(r rune) bool { return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' }

// isInvalidHost reports whether host is anything but a host name or an IP address with an optional port. The driver
// would take a name that ends in .sock for a Unix socket.
func isInvalidHost(host string) bool {
	if name, port, err := net.SplitHostPort(host); err == nil {
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 {
			return true
		}
		host = name
	}
	if net.ParseIP(strings.Trim(host, "[]")) != nil {
		return false
	}
	return host == "" || strings.HasSuffix(strings.ToLower(host), ".sock") ||
		strings.ContainsFunc(host, func(r rune) bool {
			return !isLetter(r) && !strings.ContainsRune("0123456789.-_", r)
		})
}

// setOption applies an option, whose name is in lower case. The caller puts "the option NAME" before an error's text.
func (u *URI) setOption(name, value string) error {
	lower := strings.ToLower(value)
	switch name {
	case "tls", "ssl":
		if lower != "true" && lower != "false" || u.tls != "" && u.tls != lower {
			return errors.New("must be either true or false")
		}
		u.tls = lower
	case "tlsinsecure", "tlsallowinvalidhostnames", "sslinvalidhostnameallowed":
		u.anyHostName = lower == "true"
	case "tlsallowinvalidcertificates":
		if lower != "false" {
			return errors.New("is not supported; trust the server's CA with tlsCAFile or a truststore")
		}
	case "tlscafile":
		u.caFile = value
	case "tlscertificatekeyfile":
		u.keyFile = value
	case "tlscertificatekeyfilepassword":
		u.keyFilePassword = value
	case "authmechanism":
		if !slices.Contains([]string{"scram-sha-1", "scram-sha-256", "mongodb-x509", "plain"}, lower) {
			return errors.New("must be SCRAM-SHA-256, SCRAM-SHA-1, MONGODB-X509 or PLAIN; " +
				"the others would use the credentials of the worker's machine")
		}
		u.options.Add(name, strings.ToUpper(value))
	case "w", "safe":
		if n, err := strconv.Atoi(value); err == nil && n <= 0 || lower == "false" {
			return errors.New("must request an acknowledgement, or failed writes would be lost")
		}
		if name == "w" {
			u.options.Add(name, value)
		}
	case "journal", "retrywrites", "retryreads", "directconnection", "loadbalanced":
		u.options.Add(name, lower)
	case "appname", "authsource", "compressors", "connecttimeoutms", "heartbeatfrequencyms", "localthresholdms",
		"maxconnecting", "maxidletimems", "maxpoolsize", "minpoolsize", "maxstalenessseconds", "readconcernlevel",
		"readpreference", "readpreferencetags", "replicaset", "servermonitoringmode", "serverselectiontimeoutms",
		"srvmaxhosts", "srvservicename", "zlibcompressionlevel":
		u.options.Add(name, value)
	case "sockettimeoutms", "timeoutms", "wtimeoutms", "waitqueuetimeoutms", "waitqueuemultiple", "maxlifetimems",
		"uuidrepresentation", "streamtype", "tlsdisableocspendpointcheck":
		// These options are accepted and ignored. They affect neither the data nor its protection.
	default:
		return errors.New("is not supported; remove it")
	}
	return nil
}

// Servers returns the scheme and the hosts as the Java driver lists them, which is sorted.
// It contains no secret.
func (u *URI) Servers() string {
	return u.scheme + "://" + strings.Join(slices.Sorted(slices.Values(u.hosts)), ",")
}

// forDriver returns the connection string without the options that the driver must not see.
func (u *URI) forDriver() string {
	return u.scheme + "://" + u.userInfo + strings.Join(u.hosts, ",") + "/" + u.database + "?" + u.options.Encode()
}

// usesTLS reports whether connections use TLS. enabled applies if the string does not decide.
func (u *URI) usesTLS(enabled bool) bool {
	if u.tls != "" {
		return u.tls == "true"
	}
	return enabled || u.scheme == srvScheme || u.caFile != "" || u.keyFile != ""
}
