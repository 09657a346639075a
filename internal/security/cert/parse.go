package cert

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
)

var (
	errNoCertificate = errors.New("no certificate found")
	errNoKey         = errors.New("no private key found")
	// errPassword is returned by decoders, which do not know the name of the password's property.
	errPassword = errors.New("wrong password")
	errKeyType  = errors.New("unsupported private key: expected RSA, ECDSA (P-224 to P-521) or Ed25519")
)

// keystore is the content of a PEM, PKCS#12, JKS or JCEKS file, in the terms of Java's KeyStore.
type keystore struct {
	keys    []keyEntry
	trusted [][]byte // DER certificates
}

// keyEntry is a private key with its certificates.
type keyEntry struct {
	// open decrypts the key. Its error is errPassword, errKeyType or a description of the format.
	open  func(password string) (crypto.PrivateKey, error)
	chain [][]byte // DER; the key's own certificate is first if the file identifies it
}

// decodeStore detects a file's format from its content and decodes it.
func decodeStore(b []byte, kind string, password Setting) (ks keystore, err error) {
	switch {
	case isJKS(b):
		ks, err = decodeJKS(b, password.Value)
	case isPEM(b):
		ks, err = decodePEM(b)
	case strings.EqualFold(kind, "PEM"):
		err = errors.New("no PEM data found")
	default:
		ks, err = decodePKCS12(b, password.Value)
	}
	switch {
	case !errors.Is(err, errPassword):
	case password.Name == "":
		err = errors.New("the file is encrypted; convert it to PEM")
	case password.Value == "":
		err = errors.New("the file is encrypted; set " + password.Name)
	default:
		err = errors.New(password.Name + " is incorrect")
	}
	return ks, err
}

// parseKeystore returns a certificate chain for each private key in a keystore. An entry of an
// unsupported type is passed to the callback skip, and is an error only if no usable entry remains.
func parseKeystore(b []byte, kind string, password, keyPassword Setting, skip func(error)) ([]tls.Certificate, error) {
	ks, err := decodeKeystore(b, kind, password, keyPassword)
	if err != nil {
		return nil, err
	}
	return ks.openKeys(isJKS(b), password, keyPassword, skip)
}

func decodeKeystore(b []byte, kind string, password, keyPassword Setting) (keystore, error) {
	ks, err := decodeStore(b, kind, password)
	// A PKCS#12 file may be protected by the key password instead of the keystore password.
	if err != nil && keyPassword.Value != "" && !isJKS(b) {
		if other, e := decodeStore(b, kind, keyPassword); e == nil {
			return other, nil
		}
	}
	return ks, err
}

// openKeys is the second half of parseKeystore: it decrypts the keys.
func (ks keystore) openKeys(jks bool, password, keyPassword Setting, skip func(error)) ([]tls.Certificate, error) {
	var chains []tls.Certificate
	last := errNoKey
	for _, entry := range ks.keys {
		key, err := entry.open(cmp.Or(keyPassword.Value, password.Value))
		if errors.Is(err, errPassword) && keyPassword.Value != "" && !jks {
			key, err = entry.open(password.Value) // keytool ignores -keypass for PKCS#12
		}
		if errors.Is(err, errPassword) {
			return nil, wrongKeyPassword(password, keyPassword)
		}
		var chain tls.Certificate
		if err == nil {
			chain, err = newChain(key, entry.chain)
		}
		if err != nil {
			last = err
			skip(err)
			continue
		}
		chains = append(chains, chain)
	}
	if len(chains) == 0 {
		return nil, last
	}
	return chains, nil
}

func wrongKeyPassword(password, keyPassword Setting) error {
	switch {
	case keyPassword.Value != "":
		return errors.New(keyPassword.Name + " does not decrypt the private key")
	case keyPassword.Name != "":
		return errors.New(password.Name + " does not decrypt the private key; set " + keyPassword.Name)
	case password.Value == "":
		return errors.New("the private key is encrypted; set " + password.Name)
	}
	return errors.New(password.Name + " does not decrypt the private key")
}

// newChain builds a private key's certificate chain, with the key's own certificate first.
func newChain(key crypto.PrivateKey, certs [][]byte) (tls.Certificate, error) {
	c := tls.Certificate{PrivateKey: key}
	if len(certs) == 0 {
		return c, errNoCertificate
	}
	for i, der := range certs {
		x, err := parseCertificate(der)
		if err != nil {
			return c, fmt.Errorf("certificate %d: %w", i+1, err)
		}
		if c.Leaf == nil && matches(key, x) {
			c.Leaf = x
			c.Certificate = append([][]byte{der}, c.Certificate...)
			continue
		}
		c.Certificate = append(c.Certificate, der)
	}
	if c.Leaf == nil {
		return c, errors.New("no certificate in the keystore matches the private key")
	}
	return c, nil
}

// parseTruststore returns the trusted certificates. As in Java, these include the certificate of
// each private key, but not the rest of its chain. A certificate that cannot be parsed is passed to
// the callback skip, and is an error only if no usable certificate remains.
func parseTruststore(b []byte, kind string, password Setting, skip func(error)) ([]*x509.Certificate, error) {
	ks, err := decodeStore(b, kind, password)
	if err != nil {
		return nil, err
	}
	all := ks.trusted
	for _, entry := range ks.keys {
		if len(entry.chain) > 0 {
			all = append(all, entry.chain[0])
		}
	}
	var certs []*x509.Certificate
	last := errNoCertificate
	for i, der := range all {
		c, err := parseCertificate(der)
		if err != nil {
			last = fmt.Errorf("certificate %d: %w", i+1, err)
			skip(last)
			continue
		}
		certs = append(certs, c)
	}
	if len(certs) == 0 {
		return nil, last
	}
	return certs, nil
}

// parseCertificate is x509.ParseCertificate, but like Java it accepts a negative serial number,
// which some CAs have issued.
func parseCertificate(der []byte) (*x509.Certificate, error) {
	c, err := x509.ParseCertificate(der)
	if err == nil {
		return c, nil
	}
	patched := bytes.Clone(der)
	root, _ := parseBER(patched)
	tbs := root.at(0)
	serial := tbs.at(0)
	if serial.tag != tagInteger { // the serial number follows the optional version field
		serial = tbs.at(1)
	}
	if serial.tag != tagInteger || len(serial.content) == 0 || serial.content[0] < 0x80 {
		return nil, err
	}
	// Make the serial number positive for parsing, then restore the original byte. The Raw fields,
	// against which signatures are checked, alias the patched buffer and so are restored too.
	// SerialNumber keeps the wrong value, but nothing reads it.
	first := serial.content[0]
	serial.content[0] = 1
	c, err = x509.ParseCertificate(patched)
	serial.content[0] = first
	return c, err
}

// parsePKCS8 parses a decrypted key. If der is not a PrivateKeyInfo, the password was wrong.
func parsePKCS8(der []byte) (crypto.PrivateKey, error) {
	if key, err := x509.ParsePKCS8PrivateKey(der); err == nil {
		return key, nil
	}
	if info, _ := parseBER(der); info.at(1).at(0).oid() == "" {
		return nil, errPassword
	}
	return nil, errKeyType // do not return the parser's error, which may quote the key
}
