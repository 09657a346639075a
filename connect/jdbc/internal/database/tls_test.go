package database

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/dbtls"
)

// selfSigned returns a certificate for the host db, and the path of its PEM file.
func selfSigned(t *testing.T) (tls.Certificate, string) {
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{DNSNames: []string{"db"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "cert.pem")
	if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, path
}

// handshake connects to a server on loopback as if it were the URL's host.
func handshake(t *testing.T, target *Target, cert tls.Certificate) (tls.ConnectionState, error) {
	host, _, _ := net.SplitHostPort(target.hosts[0])
	config, err := target.secure.Config(new(connecttest.Host), host)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{cert}})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		if conn, err := listener.Accept(); err == nil {
			_ = conn.(*tls.Conn).Handshake()
			_ = conn.Close()
		}
	}()
	conn, err := tls.Dial("tcp", listener.Addr().String(), config)
	if err != nil {
		return tls.ConnectionState{}, err
	}
	defer conn.Close()
	return conn.ConnectionState(), nil
}

func TestTLS(t *testing.T) {
	type parameters struct {
		driver                   string
		modes                    [3]string // by dbtls.Check
		roots, rootsPassword     string
		keys, keysPassword, cert string
	}
	postgres := [3]string{"require", "verify-ca", "verify-full"}
	mysql := [3]string{"REQUIRED", "VERIFY_CA", "VERIFY_IDENTITY"}
	mariaDB := [3]string{"trust", "verify-ca", "verify-full"}
	for name, p := range map[string]parameters{
		"pgJDBC":         {"postgresql", postgres, "sslrootcert", "", "sslkey", "sslpassword", "sslcert"},
		"MySQL with PEM": {"mysql", mysql, "serverSslCert", "", "sslkey", "sslpassword", "sslcert"},
		"MariaDB":        {"mariadb", mariaDB, "trustStore", "trustStorePassword", "keyStore", "keyStorePassword", ""},
		"MySQL's stores": {
			"mysql", mysql, "trustCertificateKeyStoreUrl", "trustCertificateKeyStorePassword",
			"clientCertificateKeyStoreUrl", "clientCertificateKeyStorePassword", "",
		},
	} {
		configure := func(t *testing.T, s dbtls.Setup) dbtls.Result {
			properties := map[string]string{"sslmode": p.modes[s.Check], p.roots: s.Roots, p.keys: s.Keys}
			properties[p.rootsPassword] = s.RootsPassword
			properties[p.keysPassword] = s.KeysPassword
			properties[p.cert] = s.Certificate
			target, err := ParseURL("jdbc:"+p.driver+"://db/d", properties, 0)
			if err != nil {
				t.Fatal(err)
			}
			config, err := target.secure.Config(s.Host, s.Server)
			return dbtls.Result{Config: config, Err: err, Warnings: target.Problems()}
		}
		driver := dbtls.Driver{
			Configure: configure, RootsPassword: p.rootsPassword != "", CertificateFile: p.cert != "",
		}
		t.Run(name, func(t *testing.T) { dbtls.Run(t, driver) })
	}
}

func TestCertificateIsVerifiedAsInJava(t *testing.T) {
	cert, trusted := selfSigned(t)
	_, other := selfSigned(t)
	text, _ := os.ReadFile(trusted)
	paths := strings.NewReplacer("TRUSTED", trusted, "OTHER", other, "INLINE", url.PathEscape(string(text)))
	const factory = "sslfactory=org.postgresql.ssl."
	for address, accepted := range map[string]bool{
		"mariadb://db/d?useSSL=true&serverSslCert=TRUSTED":                                        true,
		"mariadb://db/d?useSSL=true&serverSslCert=INLINE":                                         true,
		"mariadb://db/d?useSSL=true&serverSslCert=OTHER":                                          false,
		"mariadb://db/d?useSsl":                                                                   false,
		"mariadb://db/d?useSsl=1&sslMode=trust":                                                   false,
		"mariadb://db/d?sslMode=true":                                                             false,
		"mariadb://db/d?useSSL=true&trustServerCertificate=true":                                  true,
		"mariadb://ip/d?useSSL=true&serverSslCert=TRUSTED":                                        false,
		"mariadb://ip/d?useSSL=true&serverSslCert=TRUSTED&disableSslHostnameVerification":         true,
		"mariadb://ip/d?useSSL=true&serverSslCert=OTHER&disableSslHostnameVerification=true":      false,
		"mysql://db/d?useSSL=true":                                                                true,
		"mysql://db/d?useSSL=true&permitMysqlScheme":                                              false,
		"mysql://db/d?useSSL=true&serverSslCert=OTHER":                                            false,
		"mysql://ip/d?useSSL=true&verifyServerCertificate=true&serverSslCert=TRUSTED":             true,
		"mysql://db/d?useSSL=true&trustCertificateKeyStoreUrl=file:OTHER":                         true,
		"mysql://db/d?sslMode=VERIFY_CA&trustCertificateKeyStoreUrl=file:TRUSTED":                 true,
		"mysql://db/d?useSSL=true&trustStore=OTHER":                                               false,
		"postgresql://db/d?sslmode=require":                                                       true,
		"postgresql://db/d?sslmode=require&" + factory + "DefaultJavaSSLFactory":                  false,
		"postgresql://db/d?" + factory + "DefaultJavaSSLFactory":                                  false,
		"postgresql://ip/d?sslrootcert=TRUSTED&" + factory + "DefaultJavaSSLFactory":              true,
		"postgresql://ip/d?ssl&sslrootcert=TRUSTED&" + factory + "DefaultJavaSSLFactory":          false,
		"postgresql://db/d?sslfactoryarg=file:TRUSTED&" + factory + "SingleCertValidatingFactory": true,
		"postgresql://db/d?sslfactoryarg=file:OTHER&" + factory + "SingleCertValidatingFactory":   false,
	} {
		target, err := ParseURL("jdbc:"+paths.Replace(address), nil, 0)
		if err != nil {
			t.Fatalf("%s: %v", address, err)
		}
		if _, err := handshake(t, target, cert); (err == nil) != accepted || !target.encrypts() {
			t.Errorf("%s: in the mode %s, the handshake returned %v", address, target.tlsMode, err)
		}
	}
}

// Any public certificate would pass a check of the chain alone.
func TestVerifyCAWithoutRootsChecksTheName(t *testing.T) {
	target, err := ParseURL("jdbc:postgresql://db/d?sslmode=verify-ca", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	if target.tlsMode != tlsVerifyFull {
		t.Errorf("got the mode %s", target.tlsMode)
	}
}

func TestTLSVersionsAndSuites(t *testing.T) {
	cert, _ := selfSigned(t)
	for params, want := range map[string]string{
		"enabledTLSProtocols=TLSv1.1,TLSv1.2":                     "TLS 1.2",
		"tlsVersions=TLSv1.3":                                     "TLS 1.3",
		"tlsCiphersuites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384": "TLS 1.2 TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
		"enabledSslCipherSuites=TLS_AES_256_GCM_SHA384":           "which is not in tlsCiphersuites",
	} {
		target, err := ParseURL("jdbc:mysql://db/d?"+params, nil, 0)
		if err != nil {
			t.Fatalf("%s: %v", params, err)
		}
		state, err := handshake(t, target, cert)
		got := fmt.Sprintln(tls.VersionName(state.Version), tls.CipherSuiteName(state.CipherSuite), err)
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", params, got, want)
		}
	}
}

func TestNoParameterIsSilentlyIgnored(t *testing.T) {
	for address, want := range map[string]string{
		"postgresql://a/d?sslmode=verify-ca":                 "",
		"postgresql://a/d?sslmode=require&sslrootcert=x":     "warning: the server's certificate is not verified",
		"postgresql://a/d?channelBinding=required":           "error: invalid driver parameter channelBinding",
		"postgresql://a/d?targetServerType=leader":           "error: invalid driver parameter targetServerType",
		"postgresql://a/d?gssEncMode=REQUIRE":                "error: the driver parameter gssencmode",
		"postgresql://a/d?PGHOST=b":                          "error: the driver parameter pghost",
		"postgresql://a/d?gssEncMode=disable&tcpNoDelay=1":   "",
		"mysql://a/d?verifyServerCertificate=on":             "error: invalid driver parameter verifyServerCertificate",
		"mysql://a/d?sslMode=REQUIRED&serverSslCert=x":       "warning: the server's certificate is not verified",
		"mysql://a/d?allowPublicKeyRetrieval=false":          "",
		"mysql://a/d?allowPublicKeyRetrieval=false&useSSL=1": "",
		"mysql://a/d?socksProxyHost=b":                       "error: the driver parameter socksproxyhost",
		"mysql://a/d?sendFractionalSeconds=false":            "error: the driver parameter sendfractionalseconds",
		"mysql://a/d?sendFractionalSeconds=true&maxRows=-1":  "",
		"mysql://a/d?tlsVersions=TLSv1.1":                    "error: the driver parameter tlsVersions",
		"mariadb://a/d?initSql=x":                            "error: the driver parameter initsql",
		"mariadb://a/d?serverSslCert=classpath:x":            "error: this form of serverSslCert",
		"mariadb://a/d?useSSL&fallbackToSystemTrustStore=0":  "error: fallbackToSystemTrustStore=false",
	} {
		got := ""
		if target, err := ParseURL("jdbc:"+address, nil, 0); err != nil {
			got = "error: " + err.Error()
		} else if target.Warnings != nil {
			got = "warning: " + target.Warnings[0]
		}
		if !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", address, got, want)
		}
	}
}

func TestMySQLSessionParameters(t *testing.T) {
	for params, want := range map[string]string{
		"timezone=+02:00":                     "SET SESSION time_zone = '+02:00'",
		"timezone=auto":                       "SET SESSION time_zone = '+00:00'",
		"transactionIsolation=READ-COMMITTED": "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
		"connectionCollation=utf8_bin":        "SET SESSION collation_connection = 'utf8mb4_bin'",
	} {
		target, err := ParseURL("jdbc:mariadb://a/d?"+params, nil, 0)
		if err != nil {
			t.Fatalf("%s: %v", params, err)
		}
		if setup := target.mysqlSetup(ReadOnly); !slices.Contains(setup, want) {
			t.Errorf("%s: got %q, want %q", params, setup, want)
		}
	}
}
