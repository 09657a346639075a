package cert_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"maps"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/vfs"
)

// disk returns an in-memory file system with the given files.
func disk(t testing.TB, files map[string][]byte) vfs.FS {
	t.Helper()
	fs := vfs.NewMem()
	for name, b := range files {
		write(t, fs, name, b)
	}
	return fs
}

func write(t testing.TB, fs vfs.FS, name string, b []byte) {
	t.Helper()
	if err := vfs.WriteFileSync(fs, name, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

func settings(t testing.TB, props map[string]string) *config.Config {
	t.Helper()
	all := map[string]string{
		"process.roles":                  "broker,controller",
		"node.id":                        "1",
		"log.dirs":                       "/d",
		"controller.listener.names":      "CONTROLLER",
		"listeners":                      "SSL://localhost:9092,CONTROLLER://localhost:9093",
		"listener.security.protocol.map": "SSL:SSL,CONTROLLER:PLAINTEXT", "inter.broker.listener.name": "SSL",
		"ssl.keystore.location": "/node.pem", "ssl.truststore.location": "/ca.pem",
	}
	maps.Copy(all, props)
	s, _, err := config.Load(all)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func newCA(t testing.TB) *cert.CA {
	t.Helper()
	ca, err := cert.NewCA("test CA", time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func issue(t testing.TB, ca *cert.CA, subject pkix.Name, hosts ...string) []byte {
	t.Helper()
	pem, err := ca.Issue(subject, hosts, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return pem
}

// socketPair returns a loopback connection. Unlike net.Pipe it has buffers, so that one side can
// send an alert while the other is still writing.
func socketPair() (accepted, dialed net.Conn, err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, err
	}
	defer l.Close()
	if dialed, err = net.Dial("tcp", l.Addr().String()); err != nil {
		return nil, nil, err
	}
	accepted, err = l.Accept()
	return accepted, dialed, err
}

// handshake connects a TLS client of one Store to a server of another, with host as the server
// name. It returns the server's connection state, or the error of either side.
func handshake(server, client *cert.Store, host string) (tls.ConnectionState, error) {
	a, b, err := socketPair()
	if err != nil {
		return tls.ConnectionState{}, err
	}
	defer a.Close()
	defer b.Close()
	sc := tls.Server(a, server.Server())
	cc := tls.Client(b, client.Client(host))
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	served := make(chan error, 1)
	go func() {
		err := sc.HandshakeContext(ctx)
		if err == nil {
			_, err = sc.Write([]byte("x")) // with TLS 1.3, the client only learns here that its certificate was rejected
		} else {
			a.Close()
		}
		served <- err
	}()
	err = cc.HandshakeContext(ctx)
	if err == nil {
		_, err = cc.Read(make([]byte, 1))
	}
	b.Close()
	return sc.ConnectionState(), errors.Join(err, <-served)
}

func open(t testing.TB, fs vfs.FS, props map[string]string) *cert.Store {
	t.Helper()
	s, err := cert.Open(fs, settings(t, props), "SSL")
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestServersAndClientsKnowEachOther(t *testing.T) {
	ca := newCA(t)
	other := newCA(t)
	name := pkix.Name{CommonName: "kafka1", Organization: []string{"Example, Inc."}}
	fs := disk(t, map[string][]byte{
		"/node.pem": issue(t, ca, name, "kafka1", "127.0.0.1"), "/ca.pem": ca.CertificatePEM(),
		"/other.pem": issue(t, other, name, "kafka1"), "/otherca.pem": other.CertificatePEM(),
	})
	mutual := map[string]string{"ssl.client.auth": "required"}
	server := open(t, fs, mutual)
	for _, host := range []string{"kafka1", "127.0.0.1"} {
		state, err := handshake(server, open(t, fs, nil), host)
		if err != nil {
			t.Fatalf("%s: %v", host, err)
		}
		if who, err := server.Principal(&state); err != nil || who.String() != `User:CN=kafka1,O=Example\, Inc.` {
			t.Errorf("%v, %v", who, err)
		}
	}
	if _, err := handshake(server, open(t, fs, nil), "kafka2"); err == nil {
		t.Error("a server with another name was taken")
	}
	if _, err := handshake(
		server, open(t, fs, map[string]string{"ssl.endpoint.identification.algorithm": ""}), "kafka2",
	); err != nil {
		t.Errorf("where names do not count: %v", err)
	}
	if _, err := handshake(
		server,
		open(t, fs, map[string]string{
			"ssl.endpoint.identification.algorithm": "", "ssl.truststore.location": "/otherca.pem",
		}),
		"kafka1",
	); err == nil {
		t.Error("where names do not count, the issuer does not either")
	}
	if _, err := handshake(
		server, open(t, fs, map[string]string{"ssl.truststore.location": "/otherca.pem"}), "kafka1",
	); err == nil {
		t.Error("a server that nobody vouches for was taken")
	}
	if _, err := handshake(
		server, open(t, fs, map[string]string{"ssl.keystore.location": "/other.pem"}), "kafka1",
	); err == nil {
		t.Error("a client that nobody vouches for was let in")
	}
	state, err := handshake(open(t, fs, nil), open(t, fs, nil), "kafka1")
	if err != nil {
		t.Fatal(err)
	}
	if who, err := server.Principal(&state); err != nil || who.String() != "User:ANONYMOUS" {
		t.Errorf("where nobody is asked: %v, %v", who, err)
	}
}

func TestVersionsAndSuitesAreThoseThatAreEnabled(t *testing.T) {
	ca := newCA(t)
	fs := disk(t, map[string][]byte{
		"/node.pem": issue(t, ca, pkix.Name{CommonName: "n"}, "kafka1"), "/ca.pem": ca.CertificatePEM(),
	})
	for _, c := range []struct {
		protocols, suites string
		version, suite    uint16
	}{
		{"TLSv1.2,TLSv1.3", "", tls.VersionTLS13, 0},
		{"TLSv1.2", "", tls.VersionTLS12, 0},
		{"TLSv1.3", "", tls.VersionTLS13, 0},
		{
			"TLSv1.2,TLSv1.3",
			"TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
			tls.VersionTLS12,
			tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
		},
		{
			"TLSv1.2,TLSv1.3",
			"TLS_AES_128_GCM_SHA256,TLS_AES_256_GCM_SHA384,TLS_CHACHA20_POLY1305_SHA256",
			tls.VersionTLS13,
			0,
		},
	} {
		props := map[string]string{"ssl.enabled.protocols": c.protocols, "ssl.cipher.suites": c.suites}
		state, err := handshake(open(t, fs, props), open(t, fs, nil), "kafka1")
		if err != nil || state.Version != c.version || c.suite != 0 && state.CipherSuite != c.suite {
			t.Errorf("%v: version %x, suite %x, %v", props, state.Version, state.CipherSuite, err)
		}
	}
	_, err := handshake(
		open(t, fs, map[string]string{"ssl.enabled.protocols": "TLSv1.3"}),
		open(t, fs, map[string]string{"ssl.enabled.protocols": "TLSv1.2"}),
		"kafka1",
	)
	if err == nil {
		t.Error("two without a common version agree")
	}
	for suites, protocols := range map[string]string{
		"TLS_AES_128_GCM_SHA256":                  "TLSv1.3",
		"TLS_RSA_WITH_RC4_128_SHA":                "TLSv1.2",
		"TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384": "TLSv1.3",
		"NONE": "TLSv1.2",
	} {
		_, err := cert.Open(fs,
			settings(t, map[string]string{"ssl.enabled.protocols": protocols, "ssl.cipher.suites": suites}), "SSL")
		if err == nil || !strings.Contains(err.Error(), "ssl.cipher.suites") {
			t.Errorf("%s with %s: %v", suites, protocols, err)
		}
	}
}

func TestNewFilesAreTakenWithoutARestart(t *testing.T) {
	ca := newCA(t)
	next := newCA(t)
	name := pkix.Name{CommonName: "kafka1"}
	fs := disk(t, map[string][]byte{
		"/node.pem": issue(t, ca, name, "kafka1"), "/ca.pem": ca.CertificatePEM(), "/next.pem": next.CertificatePEM(),
	})
	s := settings(t, nil)
	server, err := cert.Open(fs, s, "SSL")
	if err != nil {
		t.Fatal(err)
	}
	refresh := func(want bool, trouble string) {
		t.Helper()
		renewed, err := server.Refresh(s)
		if renewed != want || (err == nil) != (trouble == "") || err != nil && !strings.Contains(err.Error(), trouble) {
			t.Errorf("renewed %v, %v; want %v, %q", renewed, err, want, trouble)
		}
	}
	refresh(false, "")
	serial := server.Leaf().SerialNumber
	old := open(t, fs, nil)
	write(t, fs, "/node.pem", []byte("half a fi"))
	refresh(false, "/node.pem")
	refresh(false, "") // the error is reported only once
	if _, err := handshake(server, old, "kafka1"); err != nil {
		t.Errorf("with unsound new files: %v", err)
	}
	write(t, fs, "/node.pem", issue(t, next, pkix.Name{CommonName: "mail"}, "kafka1"))
	refresh(false, "ssl.allow.dn.changes")
	write(t, fs, "/node.pem", issue(t, next, name, "kafka2"))
	refresh(false, "ssl.allow.san.changes")
	write(t, fs, "/node.pem", issue(t, next, name, "kafka1", "kafka2"))
	refresh(true, "")
	if server.Leaf().SerialNumber.Cmp(serial) == 0 {
		t.Error("the certificate is the old one")
	}
	if _, err := handshake(server, old, "kafka1"); err == nil {
		t.Error("a client that does not know the new CA accepts its certificate")
	}
	if _, err := handshake(
		server, open(t, fs, map[string]string{"ssl.truststore.location": "/next.pem"}), "kafka1",
	); err != nil {
		t.Errorf("with the new CA: %v", err)
	}
	s = settings(t, map[string]string{"ssl.allow.dn.changes": "true", "ssl.allow.san.changes": "true"})
	write(t, fs, "/node.pem", issue(t, next, pkix.Name{CommonName: "mail"}, "mail"))
	refresh(true, "")
}

func TestJavasAndOpenSSLsFilesAreRead(t *testing.T) {
	files := map[string][]byte{"/ca.pem": newCA(t).CertificatePEM()}
	for _, name := range []string{
		"java.p12", "java-trust.p12", "java.jks", "java-trust.jks", "openssl.p12", "java.pem",
	} {
		b, err := os.ReadFile("testdata/" + name)
		if err != nil {
			t.Fatal(err)
		}
		files["/"+name] = b
	}
	files["/java.jceks"] = []byte("\xce\xce\xce\xce\x00\x00\x00\x02\x00\x00\x00\x01\x00\x00\x00\x03") // a JCEKS file with one secret key entry
	fs := disk(t, files)
	for _, keys := range []string{"/java.p12", "/openssl.p12", "/java.jks"} {
		for _, trust := range []string{
			"/java-trust.p12", "/java.pem", "/java-trust.jks", "/java.jks", "/java.p12", "/openssl.p12",
		} {
			props := map[string]string{
				"ssl.keystore.location":   keys,
				"ssl.keystore.password":   "changeit",
				"ssl.truststore.location": trust,
				"ssl.truststore.password": "changeit",
				"ssl.client.auth":         "required",
			}
			s := open(t, fs, props)
			state, err := handshake(s, s, "kafka1")
			if err != nil {
				t.Errorf("%s and %s: %v", keys, trust, err)
				continue
			}
			if who, err := s.Principal(&state); err != nil || who.Name != "CN=kafka1,OU=brokers,O=Example" {
				t.Errorf("%v, %v", who, err)
			}
		}
	}
	for want, props := range map[string]map[string]string{
		"ssl.keystore.password is incorrect": {
			"ssl.keystore.location": "/java.p12", "ssl.keystore.password": "hunter2",
		},
		"keytool -importkeystore": {
			"ssl.keystore.location": "/java.jceks", "ssl.keystore.password": "changeit",
		},
		"no private key found": {"ssl.keystore.location": "/java.pem"},
		"ssl.truststore.password is incorrect": {
			"ssl.keystore.location":   "/java.p12",
			"ssl.keystore.password":   "changeit",
			"ssl.truststore.location": "/java-trust.p12",
			"ssl.truststore.password": "hunter2",
		},
		"no such file or directory": {"ssl.keystore.location": "/nowhere"},
	} {
		_, err := cert.Open(fs, settings(t, props), "SSL")
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%v: %v, want %q", props, err, want)
		}
	}
}

// keytool wrote these files: one with a separate key password, and one with certificates only.
func TestPasswordsOfJavasOldKeystores(t *testing.T) {
	files := map[string][]byte{"/ca.pem": newCA(t).CertificatePEM()}
	for _, name := range []string{"java.jks", "java-key.jks", "java-trust.jks"} {
		b, err := os.ReadFile("testdata/" + name)
		if err != nil {
			t.Fatal(err)
		}
		files["/"+name] = b
	}
	files["/cut.jks"] = files["/java.jks"][:100]
	fs := disk(t, files)
	for _, c := range []struct{ keys, password, key, trust, trustPassword, want string }{
		{"java.jks", "changeit", "", "java-trust.jks", "changeit", ""},
		{"java.jks", "changeit", "", "java-trust.jks", "", ""}, // certificates need no password
		{"java.jks", "hunter2", "", "java-trust.jks", "", "ssl.keystore.password is incorrect"},
		{"java.jks", "", "", "java-trust.jks", "", "ssl.keystore.password does not decrypt the private key"},
		{"java.jks", "changeit", "hunter2", "java-trust.jks", "", "ssl.key.password does not decrypt the private key"},
		{"java-key.jks", "changeit", "its own", "java-trust.jks", "", ""},
		{
			"java-key.jks", "changeit", "", "java-trust.jks", "",
			"ssl.keystore.password does not decrypt the private key",
		},
		{"java.jks", "changeit", "", "java-trust.jks", "hunter2", "ssl.truststore.password is incorrect"},
		{"java-trust.jks", "changeit", "", "java-trust.jks", "", "no private key found"},
		{"cut.jks", "changeit", "", "java-trust.jks", "", "corrupt JKS"},
	} {
		props := map[string]string{
			"ssl.keystore.type":       "JKS",
			"ssl.keystore.location":   "/" + c.keys,
			"ssl.keystore.password":   c.password,
			"ssl.key.password":        c.key,
			"ssl.truststore.type":     "JKS",
			"ssl.truststore.location": "/" + c.trust,
			"ssl.truststore.password": c.trustPassword,
		}
		_, err := cert.Open(fs, settings(t, props), "SSL")
		if (err == nil) != (c.want == "") ||
			err != nil && (!strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestPrincipalsFollowTheRules(t *testing.T) {
	ca := newCA(t)
	subject := pkix.Name{
		CommonName:         "Kafka1",
		OrganizationalUnit: []string{"Brokers"},
		Organization:       []string{"Example"},
		Country:            []string{"DE"},
	}
	fs := disk(t, map[string][]byte{"/node.pem": issue(t, ca, subject, "kafka1"), "/ca.pem": ca.CertificatePEM()})
	for rules, want := range map[string]string{
		"DEFAULT":                                "CN=Kafka1,OU=Brokers,O=Example,C=DE",
		"RULE:^CN=([^,]*),.*$/$1/":               "Kafka1",
		"RULE:^CN=([^,]*),.*$/$1/L":              "kafka1",
		"RULE:^CN=([^,]*),OU=(.*?),.*$/$1_$2x/U": "KAFKA1_BROKERSX",
		"RULE:^CN=nobody$/x/, RULE:^CN=([^,]+),OU=([^,]+),.*$/$1@$2/L, DEFAULT": "kafka1@brokers",
		"RULE:^CN=nobody$/x/,DEFAULT":                                           "CN=Kafka1,OU=Brokers,O=Example,C=DE",
		"RULE:CN=Kafka1/x/,DEFAULT":                                             "CN=Kafka1,OU=Brokers,O=Example,C=DE", // the pattern must match the whole subject
		"RULE:^CN=nobody$/x/":                                                   "",
		"RULE:^CN=(.*),OU=.*$/CN\\/$1/":                                         "CN\\/Kafka1",
	} {
		s := open(t, fs, map[string]string{"ssl.client.auth": "required", "ssl.principal.mapping.rules": rules})
		state, err := handshake(s, s, "kafka1")
		if err != nil {
			t.Fatal(err)
		}
		who, err := s.Principal(&state)
		if (err == nil) != (want != "") || err == nil && who.Name != want {
			t.Errorf("%s: %q, %v, want %q", rules, who.Name, err, want)
		}
	}
	for _, rules := range []string{
		"RULE:x", "RULE:(/x/", "RULE:x/y/Z", "rule:x/y/", "DEFAULT DEFAULT", "RULE:x/y/L junk",
	} {
		_, err := cert.Open(fs, settings(t, map[string]string{"ssl.principal.mapping.rules": rules}), "SSL")
		if err == nil {
			t.Errorf("%s was taken", rules)
		}
	}
}

// The expected names are the output of Java 21's X500Principal.getName.
func TestSubjectsAreWrittenAsJavaWritesThem(t *testing.T) {
	ca := newCA(t)
	oid := func(n ...int) asn1.ObjectIdentifier { return n }
	text := func(tag int, s string) asn1.RawValue { return asn1.RawValue{Tag: tag, Bytes: []byte(s)} }
	for want, subject := range map[string]pkix.Name{
		`CN=a\=b\#c`:         {CommonName: "a=b#c"},
		`CN=\#x\<y\>\;\+\"q`: {CommonName: `#x<y>;+"q`},
		`CN=ü`:               {CommonName: "ü"},
		`CN=\ lead\ `:        {CommonName: " lead "},
		"2.5.4.5=#130135":    {SerialNumber: "5"},
		"STREET=s":           {StreetAddress: []string{"s"}},
		"2.5.4.17=#13023132": {PostalCode: []string{"12"}},
		"1.2.840.113549.1.9.1=#1603614062": {
			ExtraNames: []pkix.AttributeTypeAndValue{
				{Type: oid(1, 2, 840, 113549, 1, 9, 1), Value: text(asn1.TagIA5String, "a@b")},
			},
		},
		"DC=e": {
			ExtraNames: []pkix.AttributeTypeAndValue{
				{Type: oid(0, 9, 2342, 19200300, 100, 1, 25), Value: text(asn1.TagIA5String, "e")},
			},
		},
		"UID=x": {
			ExtraNames: []pkix.AttributeTypeAndValue{{Type: oid(0, 9, 2342, 19200300, 100, 1, 1), Value: "x"}},
		},
	} {
		fs := disk(t, map[string][]byte{"/node.pem": issue(t, ca, subject, "kafka1"), "/ca.pem": ca.CertificatePEM()})
		s := open(t, fs, map[string]string{"ssl.client.auth": "required"})
		state, err := handshake(s, s, "kafka1")
		if err != nil {
			t.Fatal(err)
		}
		if who, err := s.Principal(&state); err != nil || who.Name != want {
			t.Errorf("%q, %v; want %q", who.Name, err, want)
		}
	}
}

func TestACAIsReadAsItWasWritten(t *testing.T) {
	ca := newCA(t)
	key, err := ca.KeyPEM()
	if err != nil {
		t.Fatal(err)
	}
	again, err := cert.ParseCA(ca.CertificatePEM(), key)
	if err != nil {
		t.Fatal(err)
	}
	fs := disk(t, map[string][]byte{
		"/node.pem": issue(t, again, pkix.Name{CommonName: "n"}, "kafka1"), "/ca.pem": ca.CertificatePEM(),
	})
	if _, err := handshake(open(t, fs, nil), open(t, fs, nil), "kafka1"); err != nil {
		t.Error(err)
	}
	if _, err := cert.ParseCA(newCA(t).CertificatePEM(), key); err == nil {
		t.Error("a CA with another's key was taken")
	}
	leaf := issue(t, ca, pkix.Name{CommonName: "n"}, "kafka1")
	if _, err := cert.ParseCA(leaf, leaf); err == nil {
		t.Error("a node's certificate was taken for a CA")
	}
}

func TestAKeystoreDirectoryIsReloaded(t *testing.T) {
	ca := newCA(t)
	fs := disk(t, map[string][]byte{"/ca.pem": ca.CertificatePEM()})
	if err := fs.Mkdir("/secret", 0o700); err != nil {
		t.Fatal(err)
	}
	issueFiles := func(hosts ...string) (key, chain []byte) {
		block, rest := pem.Decode(issue(t, ca, pkix.Name{CommonName: "node"}, hosts...))
		return pem.EncodeToMemory(block), rest
	}
	props := settings(t, map[string]string{"ssl.keystore.location": "/secret"})
	key, chain := issueFiles("old")
	write(t, fs, "/secret/tls.key", bytes.TrimSpace(key))
	if _, err := cert.Open(fs, props, "SSL"); err == nil || !strings.Contains(err.Error(), "/secret/tls.crt") {
		t.Fatalf("without a certificate: got %v", err)
	}
	write(t, fs, "/secret/tls.crt", chain)
	store, err := cert.Open(fs, props, "SSL")
	if err != nil {
		t.Fatal(err)
	}

	key, chain = issueFiles("old", "new")
	write(t, fs, "/secret/tls.crt", chain)
	if _, err := store.Refresh(props); err == nil {
		t.Fatal("a new certificate was accepted with the old key")
	}
	write(t, fs, "/secret/tls.key", key)
	if _, err := store.Refresh(props); err != nil {
		t.Fatal(err)
	}
	if _, err := handshake(store, store, "new"); err != nil {
		t.Errorf("the renewed certificate is not used: %v", err)
	}
}
