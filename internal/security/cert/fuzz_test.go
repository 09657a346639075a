package cert

import (
	"os"
	"slices"
	"testing"
)

// Subjects are client input, even though a trusted CA has signed the certificate.
func FuzzDistinguishedName(f *testing.F) {
	b, err := os.ReadFile("testdata/java.pem")
	if err != nil {
		f.Fatal(err)
	}
	certs, err := pemCertificates(b)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(certs[0].RawSubject)
	f.Add([]byte{0x30, 0x00})
	rs, err := parseRules("RULE:^CN=([^,]*),.*$/$1/L,DEFAULT")
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, der []byte) {
		dn, err := distinguishedName(der)
		if err != nil {
			return
		}
		if _, err := rs.apply(dn); err != nil {
			t.Fatal(err)
		}
	})
}

// FuzzKeystore checks that no file makes a decoder panic.
func FuzzKeystore(f *testing.F) {
	for _, name := range []string{"java.p12", "openssl.p12", "java-trust.p12", "java.jks", "java.pem"} {
		b, err := os.ReadFile("testdata/" + name)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
		f.Add(b[:len(b)/2])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		// Without a password, the MAC check does not reject a corrupt file early.
		for _, password := range []Setting{{}, {Value: "changeit"}} {
			chains, err := parseKeystore(b, "", password, Setting{Value: "changeit"}, func(error) {})
			if err == nil && len(chains) == 0 {
				t.Fatal("neither a key nor an error")
			}
			if certs, err := parseTruststore(b, "", password, func(error) {}); err == nil && len(certs) == 0 {
				t.Fatal("neither a certificate nor an error")
			}
		}
	})
}

// Bouncy Castle and NSS write indefinite lengths and split strings into chunks.
func TestPKCS12InBERIsRead(t *testing.T) {
	b, err := os.ReadFile("testdata/java.p12")
	if err != nil {
		t.Fatal(err)
	}
	pfx, err := parseBER(b)
	if err != nil {
		t.Fatal(err)
	}
	var encode func(e element) []byte
	encode = func(e element) []byte {
		const tagOctets = 4
		out := []byte{e.tag | bitConstructed, 0x80}
		if e.tag == tagOctets {
			for chunk := range slices.Chunk(e.content, 100) {
				out = append(append(out, tagOctets, byte(len(chunk))), chunk...)
			}
		} else if e.tag&bitConstructed == 0 {
			return e.raw
		}
		for _, child := range e.children {
			out = append(out, encode(child)...)
		}
		return append(out, 0, 0)
	}
	password := Setting{Value: "changeit"}
	if chains, err := parseKeystore(encode(pfx), "", password, Setting{}, func(error) {}); err != nil ||
		chains[0].Leaf.Subject.CommonName != "kafka1" {
		t.Errorf("%v, %v", chains, err)
	}
}

func TestMultipleValuesOfOneNameAreJoined(t *testing.T) {
	// The subject CN=x+OU=p has one relative distinguished name with two attributes.
	der := []byte{
		0x30, 0x16, 0x31, 0x14, 0x30, 0x08, 0x06, 0x03, 0x55, 0x04, 0x03, 0x0c, 0x01, 'x', 0x30, 0x08, 0x06, 0x03,
		0x55, 0x04, 0x0b, 0x0c, 0x01, 'p',
	}
	if dn, err := distinguishedName(der); err != nil || dn != "CN=x+OU=p" {
		t.Errorf("%q, %v", dn, err)
	}
}
