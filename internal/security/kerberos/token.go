package kerberos

import (
	"bytes"
	"crypto/rand"
	"encoding/asn1"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/jcmturner/gokrb5/v8/crypto"
	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/types"
)

// A context token starts with the object identifier of Kerberos 5 and a token ID (RFC 4121, 4.1).
const (
	mechanismOID = "\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02"
	tokenAPReq   = "\x01\x00"
	tokenAPRep   = "\x02\x00"
)

// The checksum of an authenticator carries the context flags (RFC 4121, 4.1.1).
const (
	checksumGSSAPI = 0x8003
	checksumSize   = 24
	flagMutual     = 2
	flagIntegrity  = 32
)

// noSecurityLayer is the message with which each side selects authentication only (RFC 4752, 3.3).
const noSecurityLayer = "\x01\x00\x00\x00"

// contextToken frames a Kerberos message as a GSSAPI token.
func contextToken(id string, message []byte) ([]byte, error) {
	return asn1.Marshal(asn1.RawValue{
		Class:      asn1.ClassApplication,
		IsCompound: true,
		Bytes:      append([]byte(mechanismOID+id), message...),
	})
}

// contextMessage returns the Kerberos message in a GSSAPI token.
func contextMessage(id string, token []byte) ([]byte, error) {
	var v asn1.RawValue
	_, err := asn1.Unmarshal(token, &v)
	message, ok := bytes.CutPrefix(v.Bytes, []byte(mechanismOID+id))
	if err != nil || v.Class != asn1.ClassApplication || v.Tag != 0 || !ok {
		return nil, errors.New("malformed token: expected a Kerberos 5 GSSAPI token")
	}
	return message, nil
}

// The header of a wrap token (RFC 4121, 4.2.6.2).
const (
	wrapHeader     = 16
	sentByAcceptor = 1
	sealed         = 2
	acceptorSubkey = 4
)

// session protects the messages of an established security context.
type session struct {
	key      types.EncryptionKey
	flags    byte // of the tokens that this side sends
	sequence uint64
}

// checkEncryption rejects the deprecated encryption types, whose wrap tokens have another format.
func checkEncryption(id int32) error {
	switch id {
	case etypeID.AES128_CTS_HMAC_SHA1_96, etypeID.AES256_CTS_HMAC_SHA1_96, etypeID.AES128_CTS_HMAC_SHA256_128,
		etypeID.AES256_CTS_HMAC_SHA384_192:
		return nil
	}
	return fmt.Errorf("encryption type %d is not supported; use AES keys instead of DES, 3DES or RC4", id)
}

func usage(flags byte) uint32 {
	if flags&sentByAcceptor != 0 {
		return keyusage.GSSAPI_ACCEPTOR_SEAL
	}
	return keyusage.GSSAPI_INITIATOR_SEAL
}

// wrap returns a token with an integrity-protected payload.
func (s *session) wrap(payload []byte) ([]byte, error) {
	cipher, err := crypto.GetEtype(s.key.KeyType)
	if err != nil {
		return nil, err
	}
	header := binary.BigEndian.AppendUint64([]byte{5, 4, s.flags, 0xff, 0, 0, 0, 0}, s.sequence)
	sum, err := cipher.GetChecksumHash(s.key.KeyValue, slices.Concat(payload, header), usage(s.flags))
	binary.BigEndian.PutUint16(header[4:], uint16(len(sum)))
	return slices.Concat(header, payload, sum), err
}

// unwrap verifies a token of the other side and returns its payload.
func (s *session) unwrap(token []byte) ([]byte, error) {
	invalid := errors.New("invalid wrap token")
	cipher, err := crypto.GetEtype(s.key.KeyType)
	if err != nil || len(token) <= wrapHeader || token[0] != 5 || token[1] != 4 ||
		token[2]&sentByAcceptor == s.flags&sentByAcceptor {
		return nil, invalid
	}
	header := bytes.Clone(token[:wrapHeader])
	body := token[wrapHeader:]
	extra := int(binary.BigEndian.Uint16(header[4:]))
	rotated := int(binary.BigEndian.Uint16(header[6:])) % len(body)
	body = slices.Concat(body[rotated:], body[:rotated])
	clear(header[6:8])
	if header[2]&sealed != 0 {
		plain, err := crypto.DecryptMessage(body, s.key, usage(header[2]))
		if err != nil || len(plain) < extra+wrapHeader || !bytes.HasSuffix(plain, header) {
			return nil, invalid
		}
		return plain[:len(plain)-extra-wrapHeader], nil
	}
	if extra > len(body) {
		return nil, invalid
	}
	clear(header[4:6])
	payload := body[:len(body)-extra]
	sum := body[len(body)-extra:]
	if !cipher.VerifyChecksum(s.key.KeyValue, slices.Concat(payload, header), sum, usage(header[2])) {
		return nil, invalid
	}
	return payload, nil
}

// newSequence returns an initial sequence number. It has 30 bits, because some peers treat the
// number as signed.
func newSequence() int64 {
	var b [4]byte
	_, _ = rand.Read(b[:]) // never fails
	return int64(binary.BigEndian.Uint32(b[:])>>2 | 1)
}

// recoverMalformed turns a panic into an error. gokrb5 slices ciphertexts and files without
// checking their lengths.
func recoverMalformed(err *error) {
	if recover() != nil {
		*err = errors.New("malformed Kerberos data")
	}
}
