package host

import (
	"context"
	"crypto/ed25519"
	"crypto/x509/pkix"
	"encoding/base64"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/cli/rest"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// This file starts nodes and their services with each kind of security.

// A security is one way to configure a node and the credentials of its services. DIR stands for the test's directory.
type security struct {
	protocols     []string // of the broker listeners; services use the first
	node, service Properties
	inNode, alone outcomes
}

const (
	plainModule    = "org.apache.kafka.common.security.plain.PlainLoginModule required "
	scramModule    = "org.apache.kafka.common.security.scram.ScramLoginModule required "
	kerberosModule = `com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab="DIR/keytab" `
)

func merged(all ...Properties) Properties {
	props := Properties{}
	for _, p := range all {
		maps.Copy(props, p)
	}
	return props
}

func securities() map[string]security {
	acls := Properties{"authorizer.class.name": config.StandardAuthorizer}
	everyone := merged(acls, Properties{"allow.everyone.if.no.acl.found": "true"})
	requested := Properties{"ssl.client.auth": "requested"}
	required := Properties{"ssl.client.auth": "required"}
	certificate := Properties{"ssl.keystore.type": "PEM", "ssl.keystore.location": "DIR/service.pem"}
	plain := Properties{
		"sasl.enabled.mechanisms": "PLAIN",
		"listener.name.l0.plain.sasl.jaas.config": plainModule +
			`username="node" password="n" user_node="n" user_service="s" user_reader="r";`,
	}
	password := Properties{
		"sasl.mechanism":   "PLAIN",
		"sasl.jaas.config": plainModule + `username="service" password="s";`,
	}
	open := outcomes{serves, serves, serves}
	closed := outcomes{rejects, rejects, rejects}
	withoutPasswords := outcomes{rejects, notStart, rejects}
	onlyConsole := outcomes{notStart, notStart, rejects}
	withoutREST := outcomes{notStart, rejects, rejects}
	ssl := []string{"SSL"}
	mixed := []string{"SASL_PLAINTEXT", "PLAINTEXT"}
	return map[string]security{
		"none":                    {[]string{"PLAINTEXT"}, nil, nil, open, open},
		"PLAINTEXT with ACLs":     {[]string{"PLAINTEXT"}, everyone, nil, outcomes{serves, serves, rejects}, open},
		"SSL":                     {ssl, nil, nil, open, open},
		"SSL requested":           {ssl, requested, certificate, open, outcomes{serves, notStart, rejects}},
		"SSL requested with ACLs": {ssl, merged(requested, acls), certificate, closed, withoutPasswords},
		"SSL requested on one listener": {
			[]string{"SSL", "PLAINTEXT"},
			merged(acls, Properties{"listener.name.l0.ssl.client.auth": "requested"}),
			certificate, closed, withoutPasswords,
		},
		"SSL requested with method NONE": {
			ssl, merged(requested, acls), merged(certificate, Properties{"authentication.method": "NONE"}),
			closed, withoutPasswords,
		},
		"SSL requested with everyone allowed": {
			ssl, merged(requested, everyone), certificate,
			outcomes{serves, rejects, rejects},
			outcomes{serves, notStart, rejects},
		},
		"SSL required": {ssl, required, certificate, withoutREST, withoutPasswords},
		"SSL required on one listener": {
			ssl, Properties{"listener.name.l0.ssl.client.auth": "required"}, certificate, withoutREST, withoutPasswords,
		},
		"PLAIN": {
			[]string{"SASL_SSL"},
			merged(plain, acls, Properties{"sasl.mechanism.inter.broker.protocol": "PLAIN"}),
			password, closed, closed,
		},
		"PLAIN and PLAINTEXT":         {mixed, plain, password, closed, closed},
		"PLAIN with everyone allowed": {mixed, merged(plain, everyone), password, closed, closed},
		"PLAIN with ANONYMOUS as a super user": {
			mixed, merged(plain, acls, Properties{"super.users": "User:node;User:ANONYMOUS"}), password, closed, closed,
		},
		"PLAIN without credentials": {
			[]string{"PLAINTEXT", "SASL_PLAINTEXT", "PLAINTEXT"},
			Properties{
				"sasl.enabled.mechanisms":                 "PLAIN",
				"listener.name.l1.plain.sasl.jaas.config": plainModule + `user_reader="r";`,
			},
			nil, onlyConsole, open,
		},
		"SCRAM": {
			mixed, merged(acls, Properties{"sasl.enabled.mechanisms": "SCRAM-SHA-256"}),
			Properties{
				"sasl.mechanism":   "SCRAM-SHA-256",
				"sasl.jaas.config": scramModule + `username="service" password="s";`,
			},
			closed, closed,
		},
		"OAUTHBEARER": {
			mixed,
			merged(acls, Properties{
				"sasl.enabled.mechanisms":            "OAUTHBEARER",
				"sasl.oauthbearer.jwks.endpoint.url": "file://DIR/keys.json",
				"sasl.oauthbearer.expected.issuer":   "issuer",
				"sasl.oauthbearer.expected.audience": "kafka",
				"ottla.console.oidc.issuer":          "http://127.0.0.1:1", // never dialed
				"ottla.console.oidc.client.id":       "console",
			}),
			Properties{"sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url": "file://DIR/token"},
			closed,
			closed,
		},
		"GSSAPI": {
			mixed,
			merged(acls, Properties{
				"sasl.enabled.mechanisms":                  "GSSAPI",
				"sasl.kerberos.service.name":               "kafka",
				"listener.name.l0.gssapi.sasl.jaas.config": kerberosModule + `principal="kafka/host@HOME";`,
			}),
			Properties{
				"sasl.mechanism":             "GSSAPI",
				"sasl.kerberos.service.name": "kafka",
				"sasl.jaas.config":           kerberosModule + `principal="service@HOME";`,
			},
			withoutREST,
			closed,
		},
	}
}

// guardedNode is a node with a security. Its super users are node and service.
type guardedNode struct {
	*consoleNode
	dir    string
	client Properties // of its services
}

func startGuardedNode(t *testing.T, s security) guardedNode {
	n := guardedNode{dir: t.TempDir()}
	ca, err := cert.NewCA("test", time.Now(), time.Hour)
	noError(t, err)
	writeCredentials(t, n.dir, ca)
	noError(t, os.Mkdir(filepath.Join(n.dir, "warehouse"), 0o700))
	trust := Properties{"ssl.truststore.type": "PEM", "ssl.truststore.location": "DIR/ca.pem"}
	listeners := "CONTROLLER://" + testbed.FreeAddr(t)
	protocols := "CONTROLLER:SSL"
	for i, protocol := range s.protocols {
		listeners += fmt.Sprintf(",L%d://%s", i, testbed.FreeAddr(t))
		protocols += fmt.Sprintf(",L%d:%s", i, protocol)
	}
	n.consoleNode = startConsoleNode(t, n.placed(trust, Properties{
		"listeners":                                listeners,
		"listener.security.protocol.map":           protocols,
		"inter.broker.listener.name":               fmt.Sprint("L", len(s.protocols)-1),
		"listener.name.controller.ssl.client.auth": "required",
		"ssl.keystore.type":                        "PEM",
		"ssl.keystore.location":                    "DIR/node.pem",
		"ssl.principal.mapping.rules":              "RULE:^CN=(.*)$/$1/",
		"super.users":                              "User:node;User:service",
		"ottla.security.open":                      "acls", // some securities have no authorizer
		"group.initial.rebalance.delay.ms":         "0",
		"offsets.topic.num.partitions":             "1",
		"transaction.state.log.num.partitions":     "1",
	}, s.node))
	n.ca = ca
	n.client = n.placed(Properties{"security.protocol": s.protocols[0]}, s.service)
	if strings.HasSuffix(s.protocols[0], "SSL") {
		n.client = n.placed(n.client, trust)
	}
	return n
}

func writeCredentials(t *testing.T, dir string, ca *cert.CA) {
	public, _, err := ed25519.GenerateKey(nil)
	noError(t, err)
	files := map[string][]byte{
		"ca.pem": ca.CertificatePEM(),
		"token":  []byte("a.b.c"),
		"keys.json": fmt.Appendf(nil, `{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`,
			base64.RawURLEncoding.EncodeToString(public)),
	}
	for _, name := range []string{"node", "service"} {
		files[name+".pem"], err = ca.Issue(pkix.Name{CommonName: name}, []string{"127.0.0.1"}, time.Now(), time.Hour)
		noError(t, err)
	}
	keys := keytab.New()
	for _, name := range []string{"kafka/host", "service"} {
		noError(t, keys.AddEntry(name, "HOME", name, time.Unix(1, 0), 1, etypeID.AES256_CTS_HMAC_SHA1_96))
	}
	files["keytab"], err = keys.Marshal()
	noError(t, err)
	for name, data := range files {
		noError(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
}

// placed merges properties, and replaces DIR in them.
func (n guardedNode) placed(all ...Properties) Properties {
	props := merged(all...)
	for name, value := range props {
		props[name] = strings.ReplaceAll(value, "DIR", n.dir)
	}
	return props
}

// serviceProperties returns what all services have in their files. Each ignores the properties of the others.
func (n guardedNode) serviceProperties(more Properties) Properties {
	props := merged(n.client, more)
	for name, value := range maps.Clone(props) {
		props["kafkastore."+name] = value
	}
	return n.placed(Properties{
		"listeners":                                "127.0.0.1:0",
		"offset.storage.partitions":                "1",
		"status.storage.partitions":                "1",
		"ottla.connect.allowed.paths":              "DIR/warehouse",
		"ottla.iceberg.listener":                   "127.0.0.1:0",
		"ottla.iceberg.warehouse":                  "file://DIR/warehouse",
		"ottla.sql.state.dir":                      n.t.TempDir(),
		"ottla.sql.listener":                       "127.0.0.1:0",
		"ottla.sql.listener.ssl.keystore.type":     "PEM",
		"ottla.sql.listener.ssl.keystore.location": "DIR/node.pem",
	}, props)
}

func testServices() Program {
	return Program{Registry: rest.NodeRegistry, Plugins: func() connect.Plugins { return convert.Plugins() }}
}

// embed starts services as the node would if it had the given properties set to true.
func (n guardedNode) embed(more Properties, enable ...config.BoolKey) ([]*Server, error) {
	var text strings.Builder
	for name, value := range n.serviceProperties(more) {
		fmt.Fprintf(&text, "%s=%s\n", name, value)
	}
	file := filepath.Join(n.t.TempDir(), "service.properties")
	noError(n.t, os.WriteFile(file, []byte(text.String()), 0o600))
	props := merged(n.host.Settings.Static())
	for _, key := range enable {
		props[string(key)] = "true"
		props[strings.Replace(string(key), "enable", "config", 1)] = file
	}
	host := n.host
	var err error
	host.Settings, _, err = config.Load(props)
	noError(n.t, err)
	running, err := testServices().Embed(n.t.Context(), host)
	if err != nil {
		return nil, err
	}
	n.t.Cleanup(func() { running.Close(context.Background()) })
	return running.(embedded).servers, nil
}

// alone starts services as their commands would, but without waiting until they have reached the cluster.
func (n guardedNode) alone(more Properties, starters ...Starter) (servers []*Server, _ error) {
	props := n.serviceProperties(merged(Properties{"bootstrap.servers": n.Addr("L0")}, more))
	for _, start := range starters {
		s, err := start(n.t.Context(), props, Launch{Log: n.host.Log, embedded: true})
		if err != nil {
			return nil, err
		}
		n.t.Cleanup(func() { s.Close(context.Background()) })
		servers = append(servers, s)
	}
	return servers, nil
}

// isolateKerberos keeps the test from the machine's realms. Its own has no KDC.
func isolateKerberos(t *testing.T) {
	file := filepath.Join(t.TempDir(), "krb5.conf")
	text := "[libdefaults]\n default_realm = HOME\n dns_lookup_kdc = false\n dns_lookup_realm = false\n"
	noError(t, os.WriteFile(file, []byte(text), 0o600))
	t.Setenv("KRB5_CONFIG", file)
	t.Setenv("KAFKA_OPTS", "-Djava.security.krb5.conf="+file)
}

// allow adds an ACL for all operations on all topics and then on the cluster, as a client of the services.
func (n guardedNode) allow(user, host string) {
	options, err := clientOptions(merged(n.client, Properties{"bootstrap.servers": n.Addr("L0")}))
	noError(n.t, err)
	cl, err := kgo.NewClient(options...)
	noError(n.t, err)
	defer cl.Close()
	for _, acl := range []*kadm.ACLBuilder{kadm.NewACLs().Topics("*"), kadm.NewACLs().Clusters()} {
		acl.Allow("User:" + user).AllowHosts(host).Operations(kadm.OpAll).ResourcePatternType(kadm.ACLPatternLiteral)
		_, err = kadm.NewClient(cl).CreateACLs(n.t.Context(), acl)
		noError(n.t, err)
	}
	wait.Until(n.t, "both ACLs", func() bool { return len(slices.Collect(n.Image().ACLs())) == 2 })
}
