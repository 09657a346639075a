package config

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
)

const plainModule = "org.apache.kafka.common.security.plain.PlainLoginModule"

// secured returns the properties of a node with one listener for clients and brokers and one for
// controllers.
func secured(protocol string, more ...string) map[string]string {
	props := map[string]string{
		"process.roles":                  "broker,controller",
		"node.id":                        "1",
		"log.dirs":                       "/d",
		"controller.listener.names":      "CONTROLLER",
		"listeners":                      "CLIENTS://localhost:9092,CONTROLLER://localhost:9093",
		"listener.security.protocol.map": "CLIENTS:" + protocol + ",CONTROLLER:PLAINTEXT",
		"inter.broker.listener.name":     "CLIENTS",
	}
	for i := 0; i < len(more); i += 2 {
		props[more[i]] = more[i+1]
	}
	return props
}

func TestListenersThatCannotBeSecuredStopTheStart(t *testing.T) {
	const jaas = "listener.name.clients.plain.sasl.jaas.config"
	login := plainModule + ` required username="admin" password="hunter2" user_admin="hunter2";`
	plain := []string{"sasl.enabled.mechanisms", "PLAIN", "sasl.mechanism.inter.broker.protocol", "PLAIN", jaas, login}
	for _, c := range []struct {
		name, protocol string
		more           []string
		want           string // substring of the error; "" if the configuration is valid
	}{
		{"a keystore", "SSL", []string{"ssl.keystore.location", "/k"}, ""},
		{"no keystore", "SSL", nil, "needs a key and a certificate"},
		{
			"another listener's keystore",
			"SSL",
			[]string{"listener.name.controller.ssl.keystore.location", "/k"},
			"needs a key and a certificate",
		},
		{"its own keystore", "SSL", []string{"listener.name.clients.ssl.keystore.location", "/k"}, ""},
		{
			"a key in a property",
			"SSL",
			[]string{"ssl.keystore.type", "PEM", "ssl.keystore.key", "k", "ssl.keystore.certificate.chain", "c"},
			"",
		},
		{
			"a key without PEM",
			"SSL",
			[]string{"ssl.keystore.key", "k", "ssl.keystore.certificate.chain", "c"},
			"must be PEM",
		},
		{
			"a key without a chain",
			"SSL",
			[]string{"ssl.keystore.type", "PEM", "ssl.keystore.key", "hunter2"},
			"together",
		},
		{
			"a key and a file",
			"SSL",
			[]string{
				"ssl.keystore.location", "/k", "ssl.keystore.key", "hunter2", "ssl.keystore.certificate.chain", "c",
			},
			"cannot use both",
		},
		{
			"client certificates without trust",
			"SSL",
			[]string{"ssl.keystore.location", "/k", "ssl.client.auth", "required"},
			"to verify client certificates",
		},
		{
			"client certificates",
			"SSL",
			[]string{"ssl.keystore.location", "/k", "ssl.client.auth", "required", "ssl.truststore.location", "/t"},
			"",
		},
		{"an old TLS", "SSL", []string{"ssl.keystore.location", "/k", "ssl.enabled.protocols", "TLSv1.1"}, "TLSv1.2"},
		{
			"a misspelt listener",
			"SSL",
			[]string{"ssl.keystore.location", "/k", "listener.name.clinets.ssl.client.auth", "required"},
			"unknown listener CLINETS",
		},
		{
			"a misspelt property",
			"SSL",
			[]string{"ssl.keystore.location", "/k", "listener.name.clients.ssl.client.auht", "required"},
			"did you mean ssl.client.auth?",
		},
		{"PLAIN", "SASL_PLAINTEXT", plain, ""},
		{"PLAIN without users", "SASL_PLAINTEXT", plain[:4], "must be set to define the PLAIN users"},
		{"no mechanism", "SASL_PLAINTEXT", append(plain, "sasl.enabled.mechanisms", ""), "needs one of PLAIN"},
		{
			"Kerberos",
			"SASL_PLAINTEXT",
			append(plain, "sasl.enabled.mechanisms", "PLAIN,GSSAPI"),
			"gssapi.sasl.jaas.config=: must be set",
		},
		{
			"brokers with another mechanism",
			"SASL_PLAINTEXT",
			append(plain, "sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-256"),
			"must be one of the sasl.enabled.mechanisms",
		},
		{
			"brokers with a token",
			"SASL_PLAINTEXT",
			append(plain, "sasl.mechanism.inter.broker.protocol", "OAUTHBEARER"),
			"for authentication between nodes",
		},
		{
			"brokers without a login",
			"SASL_PLAINTEXT",
			append(plain, jaas, plainModule+` required user_admin="hunter2";`),
			"needs username and password",
		},
		{
			"a login that is none",
			"SASL_PLAINTEXT",
			append(plain, jaas, plainModule+` required username="hunter2`),
			"invalid JAAS configuration",
		},
		{
			"another mechanism's login",
			"SASL_PLAINTEXT",
			append(plain, jaas, strings.Replace(login, "plain.Plain", "scram.Scram", 1)),
			"the login module for PLAIN must be",
		},
		{
			"a handler",
			"SASL_PLAINTEXT",
			append(plain, "sasl.server.callback.handler.class", "x.Y"),
			"Java classes cannot be loaded",
		},
		{
			"tokens",
			"SASL_PLAINTEXT",
			append(
				plain,
				"sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER",
				"sasl.oauthbearer.jwks.endpoint.url", "https://i/keys",
				"sasl.oauthbearer.expected.issuer", "i",
				"sasl.oauthbearer.expected.audience", "kafka",
			),
			"",
		},
		{
			"tokens with Kafka's handler",
			"SASL_PLAINTEXT",
			append(
				plain,
				"sasl.enabled.mechanisms",
				"PLAIN,OAUTHBEARER",
				"sasl.oauthbearer.jwks.endpoint.url",
				"https://i/keys",
				"sasl.oauthbearer.expected.issuer",
				"i",
				"sasl.oauthbearer.allow.unverified.audience",
				"true",
				"listener.name.clients.oauthbearer.sasl.server.callback.handler.class",
				tokenHandler,
			),
			"",
		},
		{
			"unsigned tokens",
			"SASL_PLAINTEXT",
			append(plain, "sasl.enabled.mechanisms", "OAUTHBEARER"),
			"unsigned tokens are not accepted",
		},
		{
			"tokens of anyone",
			"SASL_PLAINTEXT",
			append(
				plain,
				"sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER",
				"sasl.oauthbearer.jwks.endpoint.url", "https://i/keys",
				"sasl.oauthbearer.expected.audience", "kafka",
			),
			"set the expected issuer",
		},
		{
			"tokens for anyone",
			"SASL_PLAINTEXT",
			append(
				plain,
				"sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER",
				"sasl.oauthbearer.jwks.endpoint.url", "https://i/keys",
				"sasl.oauthbearer.expected.issuer", "i",
			),
			"set the expected audience",
		},
		{
			"controllers that ask for a login",
			"PLAINTEXT",
			[]string{
				"listener.security.protocol.map",
				"CLIENTS:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
				"sasl.enabled.mechanisms",
				"SCRAM-SHA-512",
				"sasl.mechanism.controller.protocol",
				"SCRAM-SHA-512",
			},
			"listener.name.controller.scram-sha-512.sasl.jaas.config=: must be set to define this node's credentials",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, warnings, err := Load(secured(c.protocol, c.more...))
			switch {
			case err == nil && c.want != "":
				t.Errorf("taken, want %q", c.want)
			case err != nil && (c.want == "" || !strings.Contains(err.Error(), c.want)):
				t.Errorf("%v; want %q", err, c.want)
			case err != nil && strings.Contains(err.Error(), "hunter2"):
				t.Errorf("a secret is in %v", err)
			}
			if c.want == "" && len(warnings) > 0 {
				t.Errorf("warnings: %v", warnings)
			}
		})
	}
}

func TestAListenerHasValuesOfItsOwn(t *testing.T) {
	props := secured(
		"SSL", "ssl.keystore.location", "/all", "listener.name.clients.ssl.keystore.location", "/clients",
		"ssl.client.auth", "none",
		"listener.name.clients.scram-sha-256.connections.max.reauth.ms", "7",
		"listener.name.clients.connections.max.reauth.ms", "8",
	)
	c := mustLoad(t, props)
	for listener, want := range map[string]string{"CLIENTS": "/clients", "CONTROLLER": "/all", "": "/all"} {
		if got := c.For(listener, "").String(SSLKeystoreLocation); got != want {
			t.Errorf("listener %q: %s, want %s", listener, got, want)
		}
	}
	for m, want := range map[string]int64{ScramSHA256: 7, Plain: 8, "": 8} {
		if got := c.For("CLIENTS", m).Long(ConnectionsMaxReauthMs); got != want {
			t.Errorf("mechanism %q: %d, want %d", m, got, want)
		}
	}
	now, err := c.Dynamic(nil, map[string]string{
		"listener.name.clients.ssl.keystore.location": "/new", "ssl.keystore.location": "/other",
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := now.For("CLIENTS", "").String(SSLKeystoreLocation); got != "/new" {
		t.Errorf("set at run time: %s", got)
	}
	if got := now.For("CONTROLLER", "").String(SSLKeystoreLocation); got != "/other" {
		t.Errorf("set at run time for all: %s", got)
	}
}

// As in Kafka, ssl.client.auth without a listener prefix applies only to listeners without SASL.
func TestSASLListenerIgnoresUnprefixedClientAuth(t *testing.T) {
	props := secured(
		"SASL_SSL",
		"ssl.keystore.location", "/k",
		"ssl.truststore.location", "/t",
		"sasl.enabled.mechanisms", "PLAIN",
		"sasl.mechanism.inter.broker.protocol", "PLAIN",
		"listener.name.clients.plain.sasl.jaas.config", plainModule+` required username="a" password="b" user_a="b";`,
	)
	for _, c := range [][3]string{
		{"required", "", "none"},
		{"required", "requested", "requested"},
		{"none", "required", "required"},
		{"required", "none", "none"},
	} {
		props["ssl.client.auth"] = c[0]
		delete(props, "listener.name.clients.ssl.client.auth")
		if c[1] != "" {
			props["listener.name.clients.ssl.client.auth"] = c[1]
		}
		loaded, warnings, err := Load(props)
		if err != nil {
			t.Fatal(err)
		}
		if got := loaded.For("CLIENTS", "").String(SSLClientAuth); got != c[2] {
			t.Errorf("%q for all, %q for the listener: %s, want %s", c[0], c[1], got, c[2])
		}
		if warned := len(warnings) > 0; warned != (c[1] == "") {
			t.Errorf("%q for all, %q for the listener: warnings %v", c[0], c[1], warnings)
		}
	}
}

func TestInvalidDynamicValueDoesNotHideStaticValue(t *testing.T) {
	const key = "listener.name.clients.max.connections"
	c, _, err := Load(secured("PLAINTEXT", key, "7"))
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]int32{"5": 5, "few": 7} {
		d, err := c.Dynamic(nil, map[string]string{key: text})
		if err != nil {
			t.Fatal(err)
		}
		if n, ok := d.OfListener("CLIENTS", MaxConnections); !ok || n != want {
			t.Errorf("%s: %d, %v", text, n, ok)
		}
	}
}

func TestExposedListenersWithoutAuthenticationCauseWarnings(t *testing.T) {
	for _, c := range []struct {
		protocol string
		more     []string
		want     string
	}{
		{"PLAINTEXT", nil, "has no authentication"},
		{"SSL", []string{"ssl.keystore.location", "/k"}, "has no authentication"},
		{
			"SSL",
			[]string{"ssl.keystore.location", "/k", "ssl.truststore.location", "/t", "ssl.client.auth", "requested"},
			"has no authentication",
		},
		{
			"SSL",
			[]string{"ssl.keystore.location", "/k", "ssl.truststore.location", "/t", "ssl.client.auth", "required"},
			"",
		},
		{
			"SASL_PLAINTEXT",
			[]string{"sasl.enabled.mechanisms", "PLAIN", "sasl.mechanism.inter.broker.protocol", "PLAIN"},
			"passwords are sent unencrypted",
		},
		{
			"SASL_SSL",
			[]string{
				"ssl.keystore.location", "/k", "sasl.enabled.mechanisms", "PLAIN",
				"sasl.mechanism.inter.broker.protocol", "PLAIN",
			},
			"",
		},
	} {
		props := secured(c.protocol, c.more...)
		props["listeners"] = "CLIENTS://10.0.0.1:9092,CONTROLLER://localhost:9093"
		if UsesSASL(c.protocol) {
			props["listener.name.clients.plain.sasl.jaas.config"] = plainModule +
				` required username="a" password="b" user_a="b";`
		}
		_, warnings, err := Load(props)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, w := range warnings {
			got += w.String()
		}
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s %v: %q, want %q", c.protocol, c.more, got, c.want)
		}
	}
}

func TestJAASIsReadAsJavaReadsIt(t *testing.T) {
	for text, want := range map[string]map[string]string{
		`C required;`:                       {},
		`C required user="a b" pass='c"d';`: {"user": "a b", "pass": `c"d`},
		"C REQUIRED\n  // a remark\n  a=b /* another */ c=\"d;e=f\" ;\n": {"a": "b", "c": "d;e=f"},
		`C sufficient p="a\"b\\c\x\101\n";`:                              {"p": "a\"b\\cxA\n"},
		`C optional user_alice="1" user_bob="2";`:                        {"user_alice": "1", "user_bob": "2"},
		`C required p = "x" ;`:                                           {"p": "x"},
	} {
		m, err := ParseJAAS(text)
		if err != nil || m.Class != "C" || !maps.Equal(m.Options, want) {
			t.Errorf("%s: %+v %v", text, m, err)
		}
	}
	for _, text := range []string{
		"", "C", "C required", "C maybe;", `C required hunter2;`, `C required a="hunter2;`, `C required a=;`,
		`C required a="b"; D required;`, `C required = ;`, "C required a=\"hunter2\n\";",
	} {
		m, err := ParseJAAS(text)
		if !errors.Is(err, ErrJAAS) {
			t.Errorf("%s is taken for %+v", text, m)
		} else if strings.Contains(err.Error(), "hunter2") {
			t.Errorf("a secret is in %v", err)
		}
	}
	m, _ := ParseJAAS(`C optional user_alice="1" username="3" user_bob="2";`)
	if users := m.Users(); len(users) != 2 || users["alice"] != "1" || users["bob"] != "2" {
		t.Errorf("users %v", users)
	}
}

func FuzzJAAS(f *testing.F) {
	f.Add(`org.apache.kafka.common.security.plain.PlainLoginModule required username="a" user_a='b\'' /* x */;`)
	f.Fuzz(func(t *testing.T, text string) {
		m, err := ParseJAAS(text)
		if (m == nil) == (err == nil) {
			t.Fatalf("%+v, %v", m, err)
		}
		if err != nil {
			return
		}
		// Formatting the parsed module and parsing it again yields the same module.
		var out strings.Builder
		out.WriteString(m.Class + " required")
		for _, key := range slices.Sorted(maps.Keys(m.Options)) {
			out.WriteString(
				" " + key + `="` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`).Replace(m.Options[key]) + `"`)
		}
		again, err := ParseJAAS(out.String() + ";")
		if err != nil || !maps.Equal(again.Options, m.Options) {
			t.Fatalf("%q: %+v, %v; want %+v", out.String(), again, err, m)
		}
	})
}
