package cert

import (
	"bytes"
	"crypto"
	"crypto/sha1" //nolint:gosec // the format's digest
	"crypto/subtle"
	"encoding/binary"
	"errors"
	"slices"
)

// JKS and JCEKS share one layout, in big-endian order:
//
//	magic | version | count | entry … | SHA-1 of password, a fixed text and all before
//	entry:  tag | alias | time | tag 1: key, count, certificate …   tag 2: certificate
//	certificate:  type (version 2 only) | DER
const (
	magicJKS   = "\xfe\xed\xfe\xed"
	magicJCEKS = "\xce\xce\xce\xce"

	entryKey         = 1
	entryCertificate = 2
	entrySecret      = 3

	oidJKSKey = "1.3.6.1.4.1.42.2.17.1.1"
)

// isJKS reports whether b is in JKS or JCEKS format.
func isJKS(b []byte) bool {
	return bytes.HasPrefix(b, []byte(magicJKS)) || bytes.HasPrefix(b, []byte(magicJCEKS))
}

// jksReader reads fields. After reading past the end it returns zero values and sets short.
type jksReader struct {
	rest  []byte
	short bool
}

func (r *jksReader) take(n uint64) []byte {
	if n > uint64(len(r.rest)) {
		r.rest = nil
		r.short = true
		return nil
	}
	b := r.rest[:n]
	r.rest = r.rest[n:]
	return b
}

// number reads an unsigned integer of size bytes.
func (r *jksReader) number(size uint64) uint64 {
	var b [8]byte
	copy(b[8-size:], r.take(size))
	return binary.BigEndian.Uint64(b[:])
}

func (r *jksReader) certificate(version uint64) []byte {
	if version >= 2 {
		r.take(r.number(2))
	}
	return r.take(r.number(4))
}

// decodeJKS reads a JKS or JCEKS file. As in Java, the digest is checked only if a password is
// given: certificates are not encrypted.
func decodeJKS(b []byte, password string) (ks keystore, err error) {
	r := jksReader{rest: b[len(magicJKS):]}
	version := r.number(4)
	for n := r.number(4); n > 0 && !r.short; n-- {
		tag := r.number(4)
		r.take(r.number(2) + 8) // skip the alias and the timestamp
		switch tag {
		case entryKey:
			sealed := r.take(r.number(4))
			entry := keyEntry{
				open: func(password string) (crypto.PrivateKey, error) { return openJKSKey(sealed, password) },
			}
			for n := r.number(4); n > 0 && !r.short; n-- {
				entry.chain = append(entry.chain, r.certificate(version))
			}
			ks.keys = append(ks.keys, entry)
		case entryCertificate:
			ks.trusted = append(ks.trusted, r.certificate(version))
		case entrySecret:
			return ks, errors.New("unsupported JCEKS entry: a secret key is a serialized Java object; " +
				"convert the file: keytool -importkeystore -srckeystore FILE -srcstoretype JCEKS -destkeystore " +
				"FILE.p12 -deststoretype PKCS12")
		default:
			r.short = true
		}
	}
	signed := b[:len(b)-len(r.rest)]
	want := r.take(sha1.Size)
	if r.short {
		return ks, errors.New("corrupt JKS file: it is truncated or has an unknown entry")
	}
	got := sha1.Sum(slices.Concat(utf16BE(password), []byte("Mighty Aphrodite"), signed)) //nolint:gosec // see import
	if password != "" && !bytes.Equal(got[:], want) {
		return ks, errPassword
	}
	return ks, nil
}

// openJKSKey decrypts a private key from a JKS file. JKS uses its own encryption scheme, with the
// layout: salt | key XORed with a chain of digests | digest.
//
//nolint:gosec // see import
func openJKSKey(sealed []byte, password string) (crypto.PrivateKey, error) {
	info, err := parseBER(sealed)
	if err != nil {
		return nil, errors.New("corrupt JKS file: a private key is malformed")
	}
	data := info.at(1).octets()
	if info.at(0).at(0).oid() != oidJKSKey || len(data) < 2*sha1.Size {
		return openPKCS8(info, password)
	}
	secret := utf16BE(password)
	mask := [sha1.Size]byte(data)
	plain := bytes.Clone(data[sha1.Size : len(data)-sha1.Size])
	for chunk := range slices.Chunk(plain, sha1.Size) {
		mask = sha1.Sum(slices.Concat(secret, mask[:]))
		subtle.XORBytes(chunk, chunk, mask[:len(chunk)])
	}
	if sum := sha1.Sum(slices.Concat(secret, plain)); !bytes.HasSuffix(data, sum[:]) {
		return nil, errPassword
	}
	return parsePKCS8(plain)
}
