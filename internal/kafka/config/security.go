package config

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// loginClasses maps each SASL mechanism to the login module class that its JAAS configuration must
// name.
var loginClasses = map[string]string{
	Plain:       "org.apache.kafka.common.security.plain.PlainLoginModule",
	ScramSHA256: "org.apache.kafka.common.security.scram.ScramLoginModule",
	ScramSHA512: "org.apache.kafka.common.security.scram.ScramLoginModule",
	OAuthBearer: "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
	GSSAPI:      "com.sun.security.auth.module.Krb5LoginModule",
}

// tokenHandler is the only callback handler class that is accepted, because Ottla always performs
// the same validation. Before Kafka 4.0 the class was in the subpackage "secured".
const tokenHandler = "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler"

// tokenLoginHandler is Kafka's own class that obtains a token for a broker.
const tokenLoginHandler = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"

// Protocol returns a listener's security protocol, or "" if it has none.
func (c *Config) Protocol(listener string) string { return c.protocols[strings.ToUpper(listener)] }

// UsesTLS reports whether a security protocol uses TLS, with or without SASL.
func UsesTLS(protocol string) bool { return protocol == "SSL" || protocol == "SASL_SSL" }

// UsesSASL reports whether a security protocol uses SASL authentication.
func UsesSASL(protocol string) bool { return strings.HasPrefix(protocol, "SASL_") }

// Controllers returns the name of the listener that this node uses to reach controllers: the first
// of controller.listener.names.
func (c *Config) Controllers() string { return strings.ToUpper(c.List(ControllerListenerNames)[0]) }

// Mechanism returns the SASL mechanism that this node uses to authenticate to another node's
// listener.
func (c *Config) Mechanism(listener string) string {
	if c.isControllerName(listener) {
		return c.String(SASLMechanismControllerProtocol)
	}
	return c.For(listener, "").String(SASLMechanismInterBrokerProtocol)
}

// ReachesBrokers reports whether this node connects to the inter-broker listener, either as a
// broker or to write to the audit topic.
func (c *Config) ReachesBrokers() bool { return c.isBroker || c.String(OttlaAuditTopic) != "" }

// security validates the TLS and SASL settings for accepting connections and for connecting to
// other nodes.
func (l *loader) security(protocols map[string]string) {
	c := l.c
	for _, at := range c.listeners {
		if UsesTLS(at.Protocol) {
			l.serverTLS(at)
		}
		if UsesSASL(at.Protocol) {
			l.serverSASL(at)
		}
	}
	l.overrides(protocols)
	if c.ReachesBrokers() && c.interListener != "" {
		l.clientSASL(c.interListener, string(SASLMechanismInterBrokerProtocol))
	}
	if names := c.List(ControllerListenerNames); len(names) > 0 {
		l.clientSASL(c.Controllers(), string(SASLMechanismControllerProtocol))
	}
	if err := c.jvm.jaasErr; err != nil {
		l.warnings = append(l.warnings, warning(finding.Warn, JAASFileProperty, c.jvm.JAASFile(),
			"cannot use the "+err.Error()))
	}
	if c.IsSet(string(SASLJAASConfig)) {
		l.warn(finding.Warn, string(SASLJAASConfig),
			"has no effect on a node; prefix it with the listener and the mechanism, as in listener.name.sasl_ssl.plain.sasl.jaas.config")
	}
}

// overrides checks the properties that are prefixed with an unknown listener. Kafka ignores them,
// and nodes often share a file. A client authentication setting for a misspelt listener is an
// error, because it was meant to restrict access.
func (l *loader) overrides(protocols map[string]string) {
	for key, val := range l.c.static {
		o, ok := parseOverride(key)
		if _, known := Lookup(o.property); !ok || !known || protocols[o.listener] != "" {
			continue
		}
		near := slices.IndexFunc(l.c.listeners, func(at Listener) bool {
			return human.EditDistance(o.listener, at.Name, 2) <= 2
		})
		if near >= 0 && o.property == string(SSLClientAuth) && strings.TrimSpace(val) != "none" {
			l.fail(key, val, "unknown listener %s; did you mean %s?", o.listener, l.c.listeners[near].Name)
			continue
		}
		l.warnings = append(l.warnings, warning(finding.Warn, key, "[hidden]", "ignored: unknown listener "+o.listener))
	}
}

// serverTLS checks that a TLS listener has the required settings. The files are validated later,
// when they are read.
func (l *loader) serverTLS(at Listener) {
	s := l.c.For(at.Name, "")
	key := s.String(SSLKeystoreKey) != ""
	chain := s.String(SSLKeystoreCertificateChain) != ""
	file := s.String(SSLKeystoreLocation) != ""
	pem := strings.EqualFold(s.String(SSLKeystoreType), "PEM")
	switch {
	case file && (key || chain):
		l.fail("ssl.keystore.location", s.String(SSLKeystoreLocation),
			"listener %s cannot use both a keystore file and ssl.keystore.key", at.Name)
	case key != chain:
		l.fail("ssl.keystore.key", "[hidden]",
			"listener %s needs ssl.keystore.key and ssl.keystore.certificate.chain together", at.Name)
	case key && !pem:
		l.fail("ssl.keystore.type", s.String(SSLKeystoreType),
			"must be PEM for a key in ssl.keystore.key (listener %s)", at.Name)
	case !key && !file:
		l.fail("ssl.keystore.location", "",
			"listener %s uses %s and needs a key and a certificate: set ssl.keystore.location, "+
				"or ssl.keystore.key and ssl.keystore.certificate.chain with ssl.keystore.type=PEM", at.Name,
			at.Protocol)
	}
	own := "listener.name." + strings.ToLower(at.Name) + ".ssl.client.auth"
	if all := l.c.String(SSLClientAuth); at.Protocol == "SASL_SSL" && all != "none" && l.c.static[own] == "" {
		l.warn(finding.Warn, "ssl.client.auth",
			"does not apply to listener "+at.Name+", which uses SASL; set "+own+"="+all+
				" to request client certificates there too")
	}
	trusted := s.String(SSLTruststoreCertificates) != "" || s.String(SSLTruststoreLocation) != ""
	if auth := s.String(SSLClientAuth); auth != "none" && !trusted {
		l.fail("ssl.client.auth", auth,
			"listener %s needs ssl.truststore.location or ssl.truststore.certificates to verify client certificates",
			at.Name)
	}
}

// serverSASL checks that a SASL listener has the required settings.
func (l *loader) serverSASL(at Listener) {
	c := l.c
	enabled := l.c.For(at.Name, "").List(SASLEnabledMechanisms)
	if len(enabled) == 0 {
		l.fail("sasl.enabled.mechanisms",
			"", "listener %s uses %s and needs one of %s", at.Name, at.Protocol, strings.Join(mechanisms, ", "))
	}
	for _, m := range enabled {
		if !slices.Contains(mechanisms, m) {
			l.fail("sasl.enabled.mechanisms",
				strings.Join(enabled, ","), "listener %s: unsupported SASL mechanism %s; supported mechanisms: %s",
				at.Name, m, strings.Join(mechanisms, ", "))
			continue
		}
		login := c.Login(at.Name, m)
		s := c.For(at.Name, m)
		key := "listener.name." + strings.ToLower(at.Name) + "." + strings.ToLower(m) + ".sasl.jaas.config"
		switch {
		case login != nil && login.Class != loginClasses[m]:
			l.fail(key, "[hidden]", "the login module for %s must be %s; the Java class %s cannot be loaded", m,
				loginClasses[m], login.Class)
		case login != nil && login.unresolved != nil:
			l.fail(key, "", "%v", login.unresolved)
		case login == nil && m == Plain:
			l.fail(key, "",
				"must be set to define the PLAIN users, for example: %s required user_alice=\"alice's password\"; (%s)",
				loginClasses[m], c.jvm.whyNoLogin(at.Name, m))
		case login == nil && m == GSSAPI:
			l.fail(key, "", "must be set, because sasl.enabled.mechanisms includes GSSAPI (its default), for example: "+
				"%s required useKeyTab=true keyTab=\"kafka.keytab\" principal=\"kafka/host@REALM\"; (%s)",
				loginClasses[m], c.jvm.whyNoLogin(at.Name, m))
		case m == GSSAPI && (login.Options["keyTab"] == "" || login.Options["principal"] == ""):
			l.fail(key, "[hidden]", "needs the options keyTab and principal, to verify the tickets of clients")
		}
		handler := s.String(SASLServerCallbackHandlerClass)
		known := strings.Replace(handler, ".secured.", ".", 1) == tokenHandler
		if handler != "" && !(known && m == OAuthBearer) {
			l.fail("sasl.server.callback.handler.class",
				handler, "rejected: Java classes cannot be loaded (listener %s, %s)", at.Name, m)
		}
		if m == OAuthBearer && !slices.Contains(c.Mechanisms(at.Name), m) {
			l.warn(finding.Warn, string(SASLEnabledMechanisms), "OAUTHBEARER is disabled on listener "+at.Name+
				", because sasl.oauthbearer.jwks.endpoint.url is not set and unsigned tokens are not accepted")
		} else if m == OAuthBearer {
			l.serverTokens(at, s)
		}
	}
}

// Mechanisms returns the SASL mechanisms that a listener offers: sasl.enabled.mechanisms, without
// OAUTHBEARER if that has no signing keys and another mechanism remains.
func (c *Config) Mechanisms(listener string) []string {
	enabled := c.For(listener, "").List(SASLEnabledMechanisms)
	if len(enabled) > 1 && c.For(listener, OAuthBearer).String(SASLOAuthBearerJWKSEndpointURL) == "" {
		return slices.DeleteFunc(slices.Clone(enabled), func(m string) bool { return m == OAuthBearer })
	}
	return enabled
}

// serverTokens checks that an OAUTHBEARER listener can validate tokens. Without these settings
// Kafka accepts any token, even an unsigned one; Ottla reports an error instead.
func (l *loader) serverTokens(at Listener, s *Config) {
	if s.String(SASLOAuthBearerJWKSEndpointURL) == "" {
		l.fail("sasl.oauthbearer.jwks.endpoint.url", "",
			"listener %s uses OAUTHBEARER and needs the https:// or file:// URL of the signing keys; unsigned tokens are not accepted",
			at.Name)
	}
	if s.String(SASLOAuthBearerExpectedIssuer) == "" && !s.Bool(SASLOAuthBearerAllowUnverifiedIssuer) {
		l.fail("sasl.oauthbearer.expected.issuer", "",
			"listener %s uses OAUTHBEARER: set the expected issuer, or set sasl.oauthbearer.allow.unverified.issuer=true",
			at.Name)
	}
	if len(s.List(SASLOAuthBearerExpectedAudience)) == 0 && !s.Bool(SASLOAuthBearerAllowUnverifiedAudience) {
		l.fail("sasl.oauthbearer.expected.audience", "",
			"listener %s uses OAUTHBEARER: set the expected audience, or set sasl.oauthbearer.allow.unverified.audience=true",
			at.Name)
	}
}

// clientSASL checks that this node can authenticate to the named listener of other nodes.
func (l *loader) clientSASL(listener, key string) {
	c := l.c
	if !UsesSASL(c.Protocol(listener)) {
		return
	}
	m := c.Mechanism(listener)
	jaas := "listener.name." + strings.ToLower(listener) + "." + strings.ToLower(m) + ".sasl.jaas.config"
	if m != Plain && m != GSSAPI && !isScram(m) {
		l.fail(key, m,
			"must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or GSSAPI for authentication between nodes on listener %s",
			listener)
		return
	}
	here := slices.ContainsFunc(c.listeners, func(at Listener) bool { return at.Name == listener })
	if here && !slices.Contains(c.For(listener, "").List(SASLEnabledMechanisms), m) {
		l.fail(key, m, "must be one of the sasl.enabled.mechanisms of listener %s", listener)
	}
	login := c.Login(listener, m)
	switch {
	case login == nil && m == GSSAPI:
		l.fail(jaas, "",
			"must be set to define this node's keytab and principal, because %s is GSSAPI (its default) (%s)", key,
			c.jvm.whyNoLogin(listener, m))
	case login == nil:
		l.fail(jaas, "",
			"must be set to define this node's credentials, for example: %s required username=\"admin\" password=\"admin's password\"; (%s)",
			loginClasses[m], c.jvm.whyNoLogin(listener, m))
	case login.unresolved != nil:
		l.fail(jaas, "", "%v", login.unresolved)
	case login.Class != loginClasses[m]:
		l.fail(jaas, "[hidden]", "the login module for %s must be %s; the Java class %s cannot be loaded", m,
			loginClasses[m], login.Class)
	case m != GSSAPI && (login.Options["username"] == "" || login.Options["password"] == ""):
		l.fail(jaas, "[hidden]", "needs username and password, which this node uses to authenticate to other nodes")
	}
}

// Keytabs returns the paths of the keytabs that the listeners' JAAS configurations name.
func (c *Config) Keytabs() (paths []string) {
	for name := range c.protocols {
		if login := c.Login(name, GSSAPI); login != nil && login.Options["keyTab"] != "" {
			paths = append(paths, login.Options["keyTab"])
		}
	}
	return paths
}

// authenticates reports whether a listener requires every client to authenticate.
func (c *Config) authenticates(at Listener) bool {
	return UsesSASL(at.Protocol) || at.Protocol == "SSL" && c.For(at.Name, "").String(SSLClientAuth) == "required"
}

// Exposed returns a warning for each non-loopback listener that is insecure: it has no
// authentication, so anyone who can reach it can read, change and delete everything, or it receives
// passwords unencrypted. Load includes these warnings in its result.
func (c *Config) Exposed() (all []finding.Finding) {
	for _, at := range c.listeners {
		switch {
		case loopback(at.Host):
		case !c.authenticates(at):
			all = append(all, finding.Finding{
				Level:   finding.Warn,
				Subject: "listeners",
				What: "anyone who can reach " + at.String() + " may read, change and delete everything: " +
					"the listener has no authentication. Enable authentication (SASL_SSL, " +
					"or SSL with ssl.client.auth=required), use a loopback address, or restrict it to a private network",
			})
		case at.Protocol == "SASL_PLAINTEXT" && slices.Contains(c.For(at.Name, "").List(SASLEnabledMechanisms), Plain):
			all = append(all, finding.Finding{
				Level:   finding.Warn,
				Subject: "listeners",
				What: "passwords are sent unencrypted to " + at.String() +
					": anyone on the network path can read them. Use SASL_SSL, or SCRAM instead of PLAIN",
			})
		}
	}
	at := c.String(OttlaHTTPListener)
	if host, _, err := net.SplitHostPort(at); err == nil && !loopback(host) && !c.MetricsNeedLogin() {
		all = append(all, finding.Finding{
			Level:   finding.Warn,
			Subject: "ottla.http.listener",
			What: "anyone who can reach " + at + " may read the metrics, " +
				"including topic and group names: the HTTP listener has no authentication",
		})
	}
	return all
}

func loopback(host string) bool {
	addr, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && addr.IsLoopback()
}
