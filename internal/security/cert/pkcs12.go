package cert

import (
	"bytes"
	"crypto"
	"crypto/hmac"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
)

// PKCS#12 (RFC 7292) is decoded here because the Go libraries for it read only a file with one
// key, or one with only trusted certificates, and only with a MAC. Java reads any mix.
//
//	PFX       { version, ContentInfo of { ContentInfo … }, optional MacData }
//	ContentInfo  plain or encrypted { SafeBag … }
//	SafeBag   { type, value, attributes }
const (
	oidData          = "1.2.840.113549.1.7.1"
	oidEncryptedData = "1.2.840.113549.1.7.6"
	oidKeyBag        = "1.2.840.113549.1.12.10.1.1"
	oidShroudedKey   = "1.2.840.113549.1.12.10.1.2"
	oidCertBag       = "1.2.840.113549.1.12.10.1.3"
	oidFriendlyName  = "1.2.840.113549.1.9.20"
	oidLocalKeyID    = "1.2.840.113549.1.9.21"
	oidJavaTrusted   = "2.16.840.1.113894.746875.1.1"
	oidPBMAC1        = "1.2.840.113549.1.5.14"
)

// decodePKCS12 reads a PKCS#12 file. As in Java, the MAC is checked only if there is one and a
// password is given.
func decodePKCS12(b []byte, password string) (keystore, error) {
	pfx, err := parseBER(b)
	if err != nil || pfx.at(0).count() != 3 || pfx.at(1).at(0).oid() != oidData {
		return keystore{}, errors.New("unknown format: it is not PEM, PKCS#12, JKS or JCEKS, or it is truncated")
	}
	content := pfx.at(1).at(1).octets()
	if mac := pfx.at(2); mac.tag != 0 && password != "" {
		if err := verifyMAC(mac, content, password); err != nil {
			return keystore{}, err
		}
	}
	parts, err := parseBER(content)
	if err != nil {
		return keystore{}, fmt.Errorf("corrupt PKCS#12 file: %w", err)
	}
	var bags []element
	for _, part := range parts.children {
		var plain []byte
		switch kind := part.at(0).oid(); kind {
		case oidData:
			plain = part.at(1).octets()
		case oidEncryptedData:
			info := part.at(1).at(0).at(1)
			if plain, err = decrypt(info.at(1), info.at(2).octets(), password); err != nil {
				return keystore{}, err
			}
		default:
			return keystore{}, fmt.Errorf("unsupported PKCS#12 content type %s", kind)
		}
		safe, err := parseBER(plain)
		if err != nil {
			return keystore{}, fmt.Errorf("corrupt PKCS#12 file: %w", err)
		}
		bags = append(bags, safe.children...)
	}
	return assemble(bags)
}

func verifyMAC(mac element, content []byte, password string) error {
	algorithm := mac.at(0).at(0)
	want := mac.at(0).at(1).octets()
	newHash := hashOf(algorithm.at(0).oid())
	size := 0
	var key []byte
	var err error
	switch {
	case algorithm.at(0).oid() == oidPBMAC1: // RFC 9579
		kdf := algorithm.at(1).at(0)
		newHash = hashOf(algorithm.at(1).at(1).at(0).oid())
		size = kdf.at(1).at(2).count()
		if newHash == nil || size < 20 || size > 128 {
			return errors.New("unsupported PBMAC1 parameters")
		}
		key, err = derivePBKDF2(kdf, password, size)
	case newHash == nil:
		return fmt.Errorf("unsupported PKCS#12 MAC algorithm %s", algorithm.at(0).oid())
	default:
		key, err = derivePKCS12(newHash, purposeMAC, bmp(password), mac.at(1).octets(), max(1, mac.at(2).count()),
			newHash().Size())
	}
	if err != nil {
		return err
	}
	h := hmac.New(newHash, key)
	h.Write(content)
	if !hmac.Equal(h.Sum(nil), want) {
		return errPassword
	}
	return nil
}

// bagAttribute returns the first value of a bag's attribute; its tag is 0 if there is none.
func bagAttribute(bag element, oid string) element {
	for _, a := range bag.at(2).children {
		if a.at(0).oid() == oid {
			return a.at(1).at(0)
		}
	}
	return element{}
}

// certBag is a certificate of a PKCS#12 file.
type certBag struct {
	bag    element
	der    []byte
	parsed *x509.Certificate // nil if it cannot be parsed
}

// assemble builds keystore entries from key and certificate bags. Other bags, such as secret keys,
// are ignored.
func assemble(bags []element) (ks keystore, err error) {
	var certs []certBag
	for _, bag := range bags {
		if bag.at(0).oid() != oidCertBag {
			continue
		}
		c := certBag{bag: bag, der: bag.at(1).at(0).at(1).octets()}
		c.parsed, _ = parseCertificate(c.der) // a parse error is reported later, if the certificate is used
		certs = append(certs, c)
		if bagAttribute(bag, oidJavaTrusted).tag != 0 {
			ks.trusted = append(ks.trusted, c.der)
		}
	}
	for _, bag := range bags {
		entry := keyEntry{}
		value := bag.at(1).at(0)
		switch bag.at(0).oid() {
		case oidKeyBag:
			entry.open = func(string) (crypto.PrivateKey, error) { return parsePKCS8(value.raw) }
		case oidShroudedKey:
			entry.open = func(password string) (crypto.PrivateKey, error) { return openPKCS8(value, password) }
		default:
			continue
		}
		entry.chain = chainOf(bag, certs)
		ks.keys = append(ks.keys, entry)
	}
	if len(ks.keys) == 1 {
		ks.keys[0].chain = withUnclaimed(ks.keys[0].chain, certs)
	}
	if len(certs) > 0 && len(ks.keys)+len(ks.trusted) == 0 {
		return ks, errors.New("the PKCS#12 file has no private key and no certificate that is marked as trusted; " +
			"import the certificates with keytool -importcert, or use a PEM file")
	}
	return ks, nil
}

// chainOf builds a private key's certificate chain. It finds the key's certificate by key ID or
// alias, or else takes the first certificate, and then follows the issuers.
func chainOf(key element, certs []certBag) (chain [][]byte) {
	if len(certs) == 0 {
		return nil
	}
	at := -1
	for _, oid := range []string{oidLocalKeyID, oidFriendlyName} {
		if want := bagAttribute(key, oid).octets(); at < 0 && len(want) > 0 {
			at = slices.IndexFunc(certs, func(c certBag) bool {
				return bytes.Equal(bagAttribute(c.bag, oid).octets(), want)
			})
		}
	}
	const maxChain = 16
	for at = max(at, 0); at >= 0 && len(chain) < maxChain; {
		c := certs[at].parsed
		chain = append(chain, certs[at].der)
		if c == nil || bytes.Equal(c.RawIssuer, c.RawSubject) {
			break
		}
		at = slices.IndexFunc(certs, func(issuer certBag) bool {
			return issuer.parsed != nil && issued(issuer.parsed, c) && !contains(chain, issuer.der)
		})
	}
	return chain
}

// withUnclaimed appends the certificates that are neither in chain nor trusted entries. In a file
// with one key they can only be meant for that key: its own certificate if no attribute identifies
// it, a cross-certificate, or an issuer whose name is encoded differently.
func withUnclaimed(chain [][]byte, certs []certBag) [][]byte {
	for _, c := range certs {
		if c.parsed != nil && bagAttribute(c.bag, oidJavaTrusted).tag == 0 && !contains(chain, c.der) {
			chain = append(chain, c.der)
		}
	}
	return chain
}

func contains(chain [][]byte, der []byte) bool {
	return slices.ContainsFunc(chain, func(have []byte) bool { return bytes.Equal(have, der) })
}

// issued reports whether c names issuer as its issuer, by name and, if both have one, by key ID.
func issued(issuer, c *x509.Certificate) bool {
	return bytes.Equal(issuer.RawSubject, c.RawIssuer) &&
		(len(issuer.SubjectKeyId) == 0 || len(c.AuthorityKeyId) == 0 ||
			bytes.Equal(issuer.SubjectKeyId, c.AuthorityKeyId))
}
