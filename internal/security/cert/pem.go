package cert

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// These patterns match PEM blocks without relying on line breaks, like Kafka's parser and unlike
// encoding/pem. A PEM value that is continued over several lines of a properties file loses its
// line breaks.
var (
	pemBlock  = regexp.MustCompile(`(?s)-BEGIN\s+([^-]+)-+(.*?)-+END\s`)
	pemHeader = regexp.MustCompile(`(Proc-Type|DEK-Info):\s*(\S+)`)
	pemOther  = regexp.MustCompile(`[^\r\n]*:[^\r\n]*[\r\n]`) // any other header line

	pemComment = regexp.MustCompile(`(?m)^[ \t\x{feff}\x{fffd}]*#[^\r\n]*`) // may follow a byte order mark
)

// ascii drops NUL bytes, which turns the ASCII characters of a UTF-16 file into ASCII. A byte
// order mark stays, as text outside the blocks.
func ascii(b []byte) []byte { return bytes.ReplaceAll(b, []byte{0}, nil) }

// isPEM reports whether b contains the start of a PEM block.
func isPEM(b []byte) bool { return bytes.Contains(ascii(b), []byte("--BEGIN")) }

// withoutComments drops the lines that start with #, so that a block that is commented out stays
// disabled. A line with a whole block is kept: it is a file that has lost its line breaks.
func withoutComments(b []byte) []byte {
	return pemComment.ReplaceAllFunc(b, func(line []byte) []byte {
		if pemBlock.Match(line) {
			return line
		}
		return nil
	})
}

// pemBlocks returns the blocks of certificates and private keys.
func pemBlocks(b []byte) ([]*pem.Block, error) {
	b = withoutComments(ascii(b))
	var blocks []*pem.Block
	found := pemBlock.FindAllSubmatch(b, -1)
	for i, m := range found {
		block := &pem.Block{Type: strings.Join(strings.Fields(string(m[1])), " "), Headers: map[string]string{}}
		if !strings.HasSuffix(block.Type, "CERTIFICATE") && !strings.HasSuffix(block.Type, "PRIVATE KEY") {
			continue
		}
		for _, h := range pemHeader.FindAllSubmatch(m[2], -1) {
			block.Headers[string(h[1])] = string(h[2])
		}
		body := pemOther.ReplaceAll(pemHeader.ReplaceAll(m[2], nil), nil)
		var err error
		if block.Bytes, err = base64.StdEncoding.AppendDecode(nil, bytes.Join(bytes.Fields(body), nil)); err != nil {
			return nil, fmt.Errorf("PEM block %d (%s) is not valid base64", i+1, block.Type)
		}
		blocks = append(blocks, block)
	}
	if len(found) < bytes.Count(b, []byte("--BEGIN")) {
		return nil, fmt.Errorf("PEM block %d has no END line; is the file truncated?", len(found)+1)
	}
	return blocks, nil
}

// decodePEM reads certificates and at most one private key. It returns all certificates both as
// trusted certificates and as the key's chain, and the caller uses whichever it needs.
func decodePEM(b []byte) (ks keystore, err error) {
	blocks, err := pemBlocks(b)
	if err != nil {
		return ks, err
	}
	for _, block := range blocks {
		switch {
		case block.Type == "TRUSTED CERTIFICATE": // OpenSSL's trust settings follow the certificate
			if certificate, _ := parseBER(block.Bytes); !rejectsTLS(block.Bytes[len(certificate.raw):]) {
				ks.trusted = append(ks.trusted, certificate.raw)
			}
		case strings.HasSuffix(block.Type, "CERTIFICATE"):
			ks.trusted = append(ks.trusted, block.Bytes)
		case strings.HasSuffix(block.Type, "PRIVATE KEY"):
			ks.keys = append(ks.keys, keyEntry{
				open: func(password string) (crypto.PrivateKey, error) { return openPEMKey(block, password) },
			})
		}
	}
	if len(ks.keys) > 1 { // as in Kafka, this is an error only when the keys are used, which a truststore never does
		ks.keys = []keyEntry{{open: func(string) (crypto.PrivateKey, error) {
			return nil, errors.New("the PEM data contains more than one private key")
		}}}
	}
	if len(ks.keys) == 1 {
		ks.keys[0].chain = ks.trusted
	}
	return ks, nil
}

// rejectsTLS reports whether OpenSSL's trust settings distrust a certificate for TLS servers, TLS
// clients or all uses. System bundles list distrusted CAs in this way.
func rejectsTLS(settings []byte) bool {
	const tagRejected = 0xa0
	all, _ := parseBER(settings)
	for _, list := range all.children {
		for _, use := range list.children {
			if list.tag == tagRejected &&
				slices.Contains([]string{"1.3.6.1.5.5.7.3.1", "1.3.6.1.5.5.7.3.2", "2.5.29.37.0"}, use.oid()) {
				return true
			}
		}
	}
	return false
}

func openPEMKey(block *pem.Block, password string) (_ crypto.PrivateKey, err error) {
	if block.Type == "ENCRYPTED PRIVATE KEY" {
		info, err := parseBER(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("encrypted private key: %w", err)
		}
		return openPKCS8(info, password)
	}
	der := block.Bytes
	unreadable := errKeyType
	if block.Headers["DEK-Info"] != "" {
		unreadable = errPassword // encrypted PEM has no integrity check, so a wrong password looks like a malformed key
		//nolint:staticcheck // deprecated for its padding oracle, which a local file does not offer
		if der, err = x509.DecryptPEMBlock(block, []byte(password)); errors.Is(err, x509.IncorrectPasswordError) {
			return nil, errPassword
		} else if err != nil {
			return nil, err
		}
	}
	// The label does not decide the format: Kafka reads PKCS#8 under any label, and a key in DER has none.
	if key, err := x509.ParsePKCS8PrivateKey(der); err == nil {
		return key, nil
	}
	if key, err := x509.ParsePKCS1PrivateKey(der); err == nil {
		return key, nil
	}
	if key, err := x509.ParseECPrivateKey(der); err == nil {
		return key, nil
	}
	return nil, unreadable
}

// pemCertificates returns the certificates of a PEM file, at least one.
func pemCertificates(b []byte) ([]*x509.Certificate, error) {
	return parseTruststore(b, "PEM", Setting{}, func(error) {})
}

// pemKey returns the private key of a PEM file.
func pemKey(b []byte, password string) (crypto.PrivateKey, error) {
	ks, err := decodePEM(b)
	if err != nil {
		return nil, err
	}
	if len(ks.keys) == 0 {
		return nil, errNoKey
	}
	return ks.keys[0].open(password)
}
