package servecmd

import (
	"bytes"
	"crypto/x509"
	"encoding/base64"
	"os"
	"regexp"
	"slices"

	"ottla.dev/ottla/internal/security/cert"
)

// The CA is in PEM files, and with escaped line breaks in the values of properties and JSON files. This file reads and
// edits certificates in all these forms, and leaves the text around them as it is.

const (
	pemCertificate = `-----BEGIN CERTIFICATE-----([^-]*)-----END CERTIFICATE-----`
	pemSpace       = `(?:\\[nr]|\\u000[AD]|\\|\s)` // also continues a line of a properties file
)

var (
	certificatePattern = regexp.MustCompile(pemCertificate)
	spacePattern       = regexp.MustCompile(pemSpace)
	// listPattern matches consecutive certificates, such as those of one property.
	listPattern = regexp.MustCompile(pemCertificate + `(?:` + pemSpace + `*` + pemCertificate + `)*`)
)

// certificatesIn skips a certificate that it cannot parse.
func certificatesIn(text []byte) (certs []*x509.Certificate) {
	for _, match := range certificatePattern.FindAllSubmatch(text, -1) {
		der, _ := base64.StdEncoding.AppendDecode(nil, spacePattern.ReplaceAll(match[1], nil)) // the parser fails too
		if c, err := x509.ParseCertificate(der); err == nil {
			certs = append(certs, c)
		}
	}
	return certs
}

// readCertificates returns nil for a file that is missing.
func readCertificates(path string) []*x509.Certificate {
	text, _ := os.ReadFile(path)
	return certificatesIn(text)
}

// editTrust applies edit to each list of CAs in a text that has one of the known CAs. It reports whether there is such
// a list. The chain of a keystore is none, because it starts with a certificate that is no CA.
func editTrust(
	text []byte, known []*x509.Certificate, edit func([]*x509.Certificate) []*x509.Certificate,
) (edited []byte, found bool) {
	edited = listPattern.ReplaceAllFunc(text, func(list []byte) []byte {
		cas := certificatesIn(list)
		if len(without(cas, known)) == len(cas) || !cas[0].IsCA {
			return list
		}
		found = true
		encoded := bytes.TrimSpace(cert.EncodePEM(edit(cas)...))
		if bytes.Contains(list, []byte(`\`)) || !bytes.Contains(list, []byte("\n")) {
			return bytes.ReplaceAll(encoded, []byte("\n"), []byte(`\n`))
		}
		return encoded
	})
	return edited, found
}

func without(certs, removed []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(certs), func(c *x509.Certificate) bool {
		return slices.ContainsFunc(removed, c.Equal)
	})
}

func union(a, b []*x509.Certificate) []*x509.Certificate { return slices.Concat(a, without(b, a)) }
