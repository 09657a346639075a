package database

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/keystore"
)

// The TLS modes, with PostgreSQL's names.
const (
	tlsDisable    = "disable"
	tlsAllow      = "allow"
	tlsPrefer     = "prefer"
	tlsRequire    = "require"
	tlsVerifyCA   = "verify-ca"
	tlsVerifyFull = "verify-full"
)

// tlsOptions is what the parameters specify about TLS.
type tlsOptions struct {
	tlsMode string
	control keystore.Control  // of the connections that a session opens; set by withTLS
	secure  keystore.Database // its Mode follows from tlsMode
}

func (o *tlsOptions) verifies() bool { return o.tlsMode == tlsVerifyCA || o.tlsMode == tlsVerifyFull }
func (o *tlsOptions) encrypts() bool { return o.tlsMode == tlsRequire || o.verifies() }

// statesTLS reports whether the user has chosen the TLS mode.
func (t *Target) statesTLS() bool {
	if t.Dialect == Postgres {
		return t.param("sslmode", "ssl", "sslfactory") != "" || t.tlsMode != tlsPrefer
	}
	return t.param("sslMode", "useSSL", "verifyServerCertificate") != "" || t.tlsMode != tlsPrefer
}

// withTLS calls open with a copy of the target that has the TLS mode for the server's address.
func (t *Target) withTLS(host connect.Host, open func(*Target) (session, error)) (session, error) {
	remedy := "sslrootcert in the URL, or accept an unverified server with sslmode=require or prefer"
	if t.Dialect == MySQL {
		remedy = "sslrootcert in the URL, or accept an unverified server with sslMode=REQUIRED or PREFERRED"
	}
	return keystore.Connect(host, t.statesTLS(), remedy, func(verify bool, control keystore.Control) (session, error) {
		attempt := *t
		attempt.control = control
		if verify {
			attempt.tlsMode = tlsVerifyFull
			attempt.secure.Mode = keystore.VerifyFull
		}
		return open(&attempt)
	})
}

// TLSProperty defines the driver parameter sslmode, which is no secret, unlike others with its prefix.
func TLSProperty(prefix string) connect.Property {
	return connect.Property{
		Name:  prefix + "sslmode",
		Group: "Connection",
		Doc:   "The [TLS mode](../connect.md#tls-to-databases), unless the URL has one.",
	}
}

// EarlierDefaults returns those of a connector whose driver parameters have a prefix.
func EarlierDefaults(prefix string) []connect.EarlierDefault {
	of := func(dialect Dialect, mode string) connect.EarlierDefault {
		return keystore.EarlierTLS(prefix+"sslmode", mode, func(cfg connect.Config) bool {
			parameters := cfg.WithPrefix(prefix)
			t, err := ParseURL(cfg.String("connection.url"), parameters, 0)
			return err == nil && t.Dialect == dialect && !t.statesTLS() && keystore.MayBePublic(t.hosts...)
		})
	}
	return []connect.EarlierDefault{of(Postgres, tlsPrefer), of(MySQL, "preferred")}
}

func (t *Target) setting(name string) keystore.Setting {
	return keystore.Setting{Name: name, Value: t.param(name)}
}

// file returns a parameter that has a path or a file: URL.
func (t *Target) file(name string) (keystore.Setting, error) {
	s := t.setting(name)
	if hasPrefix(s.Value, "classpath:", "env:", "sys:", "http:", "https:") {
		return s, fmt.Errorf("this form of %s is not supported; give the path of a file", name)
	}
	s.Value = strings.TrimPrefix(strings.TrimPrefix(s.Value, "file://"), "file:")
	return s, nil
}

// trust takes the trusted certificates from a parameter, if it is set. password names another one, or is empty.
func (t *Target) trust(name, password string) (err error) {
	if t.param(name) != "" {
		t.secure.RootsPassword = t.setting(password)
		t.secure.Roots, err = t.file(name)
	}
	return err
}

// useKeyFiles takes the client's key from pgJDBC's parameters.
func (t *Target) useKeyFiles() {
	t.secure.Keys = t.setting("sslkey")
	t.secure.KeysPassword = t.setting("sslpassword")
	t.secure.Certificate = t.setting("sslcert")
}

// useKeystore replaces the client's key with a keystore, if the parameter is set.
func (t *Target) useKeystore(name, password string) (err error) {
	if t.param(name) != "" {
		t.secure.Certificate = keystore.Setting{}
		t.secure.KeysPassword = t.setting(password)
		t.secure.KeyPassword = t.setting("keyPassword")
		t.secure.Keys, err = t.file(name)
	}
	return err
}

// settleTLS is called once tlsMode and the files are known. remedy is what to set so that the roots are used.
func (t *Target) settleTLS(remedy string) {
	switch t.tlsMode {
	case tlsDisable:
		t.secure.Mode = keystore.Plaintext
	case tlsVerifyCA:
		t.secure.Mode = keystore.VerifyCA
	case tlsVerifyFull:
		t.secure.Mode = keystore.VerifyFull
	default:
		t.secure.Mode = keystore.Encrypt
	}
	if warning := t.secure.UnusedRoots(remedy); warning != "" {
		t.warn("%s", warning)
	}
}

// postgresTLS follows pgJDBC, in which the class in sslfactory decides whether the certificate's
// chain is verified, and sslmode decides it only for the default class.
func (t *Target) postgresTLS() error {
	t.tlsMode = strings.ToLower(t.param("sslmode"))
	switch {
	case t.tlsMode == "" && t.isFlagged("ssl"):
		t.tlsMode = tlsVerifyFull
	case t.tlsMode == "":
		t.tlsMode = tlsPrefer
	case !listed("disable allow prefer require verify-ca verify-full", t.tlsMode):
		return errors.New("invalid sslmode: it must be disable, allow, prefer, require, verify-ca or verify-full")
	}
	t.useKeyFiles()
	err := t.trust("sslrootcert", "")
	remedy := "sslmode=verify-full"
	switch strings.TrimPrefix(t.param("sslfactory"), "org.postgresql.ssl.") {
	case "", "LibPQFactory", "jdbc4.LibPQFactory":
		if keystore.PostgresMode(t.tlsMode, t.secure.Roots.Value != "") == keystore.VerifyFull {
			t.tlsMode = tlsVerifyFull
		}
	case "NonValidatingFactory":
		if t.verifies() {
			t.tlsMode = tlsRequire
		}
		remedy += ", and remove sslfactory"
	case "SingleCertValidatingFactory":
		if t.param("sslfactoryarg") == "" {
			return errors.New("SingleCertValidatingFactory needs the certificate in sslfactoryarg, as file:PATH")
		}
		t.verifyChain()
		err = errors.Join(err, t.trust("sslfactoryarg", ""))
	case "DefaultJavaSSLFactory":
		t.verifyChain()
	default:
		return errors.New("this sslfactory is not supported; use sslmode and sslrootcert")
	}
	t.settleTLS(remedy)
	return err
}

// verifyChain also rules out plain text, to which a connection would otherwise fall back after it
// has rejected a certificate.
func (o *tlsOptions) verifyChain() {
	if o.tlsMode != tlsDisable && o.tlsMode != tlsVerifyFull {
		o.tlsMode = tlsVerifyCA
	}
}

// mysqlTLS takes the parameters of both Java drivers, and pgJDBC's for files.
func (t *Target) mysqlTLS() error {
	t.useKeyFiles()
	err := errors.Join(
		t.checkValues("useSSL requireSSL verifyServerCertificate fallbackToSystemTrustStore", on+" "+off),
		t.trust("sslrootcert", ""),
		t.trust("serverSslCert", ""),
		t.trust("trustCertificateKeyStoreUrl", "trustCertificateKeyStorePassword"),
		t.trust("trustStore", "trustStorePassword"),
		t.useKeystore("clientCertificateKeyStoreUrl", "clientCertificateKeyStorePassword"),
		t.useKeystore("keyStore", "keyStorePassword"),
		t.parseTLSVersions(t.param("tlsVersions", "enabledTLSProtocols", "enabledSslProtocolSuites")),
		t.parseCipherSuites(t.param("tlsCiphersuites", "enabledSSLCipherSuites")),
	)
	t.tlsMode = t.mysqlTLSMode()
	switch {
	case err != nil:
		return err
	case t.tlsMode == "":
		return errors.New("invalid sslMode: it must be DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY")
	case t.verifies() && t.secure.Roots.Value == "" && t.isFalse("fallbackToSystemTrustStore"):
		return errors.New("fallbackToSystemTrustStore=false needs the trusted certificates in serverSslCert")
	}
	t.settleTLS("sslMode=VERIFY_IDENTITY")
	return nil
}

// mysqlTLSMode returns "" if sslMode is invalid. The two Java drivers differ: in MariaDB's, useSSL
// verifies the server and overrides sslMode. In MySQL's, it only encrypts, and sslMode overrides it.
func (t *Target) mysqlTLSMode() string {
	mode := strings.ToLower(t.param("sslMode"))
	// A URL with one of these parameters is not meant for MySQL's driver, which lacks them.
	hasForeignRoots := t.param("sslrootcert", "serverSslCert", "trustStore") != ""
	mariaDB := t.mariaDB || (hasForeignRoots && mode == "" && t.param("verifyServerCertificate") == "")
	switch {
	case mariaDB && t.isFlagged("useSSL") && t.isFlagged("trustServerCertificate"):
		return tlsRequire
	case mariaDB && t.isFlagged("useSSL") && t.isFlagged("disableSslHostnameVerification"):
		return tlsVerifyCA
	case mariaDB && t.isFlagged("useSSL"):
		return tlsVerifyFull
	case listed("disabled disable false 0", mode):
		return tlsDisable
	case mode == "preferred":
		return tlsPrefer
	case listed("required trust", mode):
		return tlsRequire
	case listed("verify_ca verify-ca", mode):
		return tlsVerifyCA
	case listed("verify_identity verify-full verify_full true 1", mode):
		return tlsVerifyFull
	case mode != "":
		return ""
	case t.isFalse("useSSL"):
		return tlsDisable
	case t.isTrue("verifyServerCertificate"):
		return tlsVerifyCA
	case t.isTrue("requireSSL") || t.isTrue("useSSL"):
		return tlsRequire
	}
	return tlsPrefer
}

func splitNames(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return strings.ContainsRune(",; ", r) })
}

func (o *tlsOptions) parseTLSVersions(list string) error {
	if slices.Contains(splitNames(list), "TLSv1.2") {
		o.secure.Versions = append(o.secure.Versions, tls.VersionTLS12)
	}
	if slices.Contains(splitNames(list), "TLSv1.3") {
		o.secure.Versions = append(o.secure.Versions, tls.VersionTLS13)
	}
	if list != "" && o.secure.Versions == nil {
		return errors.New("the driver parameter tlsVersions, or its alias, must include TLSv1.2 or TLSv1.3")
	}
	return nil
}

// parseCipherSuites also drops a version of TLS for which no suite is listed.
func (o *tlsOptions) parseCipherSuites(list string) error {
	if list == "" {
		return nil
	}
	var versions []uint16
	for _, suite := range tls.CipherSuites() {
		version := slices.Max(suite.SupportedVersions)
		allowed := o.secure.Versions == nil || slices.Contains(o.secure.Versions, version)
		if allowed && slices.Contains(splitNames(list), suite.Name) {
			o.secure.Suites = append(o.secure.Suites, suite.ID)
			versions = append(versions, version)
		}
	}
	if versions == nil {
		return errors.New("the driver parameter tlsCiphersuites, or its alias, has no supported suite; " +
			"add one such as TLS_AES_128_GCM_SHA256 or TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256")
	}
	o.secure.Versions = versions
	o.secure.SuitesBy = "tlsCiphersuites"
	return nil
}
