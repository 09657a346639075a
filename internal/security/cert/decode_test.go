package cert

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"slices"
	"strings"
	"testing"
	"time"
)

// tlv encodes an ASN.1 element whose content is shorter than 64 KiB.
func tlv(tag byte, content ...[]byte) []byte {
	all := slices.Concat(content...)
	return append([]byte{tag, 0x82, byte(len(all) >> 8), byte(len(all))}, all...)
}

func oidOf(t *testing.T, dotted string) []byte {
	t.Helper()
	oid, err := x509.ParseOID(dotted)
	if err != nil {
		t.Fatal(err)
	}
	b, err := oid.MarshalBinary()
	if err != nil {
		t.Fatal(err)
	}
	return tlv(tagOID, b)
}

// authority returns a new CA and its certificate in DER.
func authority(t *testing.T, name string) (*CA, []byte) {
	t.Helper()
	ca, err := NewCA(name, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(ca.CertificatePEM())
	return ca, block.Bytes
}

func TestTheOnlyKeyOfAPKCS12FileGetsAllItsCertificates(t *testing.T) {
	ca, root := authority(t, "root")
	_, cross := authority(t, "not found by name")
	text, err := ca.Issue(pkix.Name{CommonName: "kafka1"}, []string{"kafka1"}, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	node, err := parseKeystore(text, "", Setting{}, Setting{}, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(node[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	typed := func(oid string, value []byte) []byte { return tlv(tagSequence, oidOf(t, oid), tlv(0xa0, value)) }
	data := func(content ...[]byte) []byte { return typed(oidData, tlv(4, tlv(tagSequence, content...))) }
	leaf := node[0].Leaf.Raw
	for name, order := range map[string][][]byte{"leaf first": {leaf, root, cross}, "CA first": {root, cross, leaf}} {
		bags := [][]byte{typed(oidKeyBag, key)}
		for _, der := range order {
			bags = append(bags, typed(oidCertBag, typed("1.2.840.113549.1.9.22.1", tlv(4, der))))
		}
		chains, err := parseKeystore(tlv(tagSequence, tlv(tagInteger, []byte{3}), data(data(bags...))), "", Setting{},
			Setting{}, func(error) {})
		if err != nil {
			t.Errorf("%s: %v", name, err)
		} else if got := chains[0].Certificate; !slices.EqualFunc(got, [][]byte{leaf, root, cross}, bytes.Equal) {
			t.Errorf("%s: the chain has %d certificates, want the leaf and both others in order", name, len(got))
		}
	}
}

func TestDisabledAndUnrelatedPEMBlocksAreIgnored(t *testing.T) {
	ca, _ := authority(t, "current")
	retired, der := authority(t, "retired")
	good := string(ca.CertificatePEM())
	old := string(retired.CertificatePEM())
	marked := func(tag byte, use string) string {
		return string(pem.EncodeToMemory(&pem.Block{
			Type:  "TRUSTED CERTIFICATE",
			Bytes: slices.Concat(der, tlv(tagSequence, tlv(tag, oidOf(t, use)))),
		}))
	}
	for name, c := range map[string]struct {
		before  string
		trusted int
	}{
		"commented out":            {"# " + strings.ReplaceAll(old, "\n", "\n# ") + "\n", 1},
		"BEGIN line commented out": {"#" + old, 1},
		"after a UTF-8 mark":       {"\ufeff#" + old, 1},
		"after a UTF-16 mark":      {"\xff\xfe#" + old, 1},
		"a comment about blocks":   {"# Add each CA from its -----BEGIN line on.\n", 1},
		"a label with punctuation": {
			"-----BEGIN X9.42 DH PARAMETERS-----\nAAAA\n-----END X9.42 DH PARAMETERS-----\n", 1,
		},
		"a block with a checksum": {"-----BEGIN PGP SIGNATURE-----\n\nAAAA\n=AAAA\n-----END PGP SIGNATURE-----\n", 1},
		"rejected for servers":    {marked(0xa0, "1.3.6.1.5.5.7.3.1"), 1},
		"rejected for email":      {marked(0xa0, "1.3.6.1.5.5.7.3.4"), 2},
		"trusted for servers":     {marked(tagSequence, "1.3.6.1.5.5.7.3.1"), 2},
		"line breaks lost":        {"# retired" + strings.ReplaceAll(old, "\n", "") + "\n", 2},
	} {
		if certs, err := pemCertificates([]byte(c.before + good)); err != nil || len(certs) != c.trusted {
			t.Errorf("%s: %d certificates and error %v, want %d", name, len(certs), err, c.trusted)
		}
	}
}
