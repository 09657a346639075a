package cert

import (
	"bytes"
	"crypto"
	"crypto/aes"
	"crypto/cipher"
	"crypto/des" //nolint:gosec // only to read existing keystores
	"crypto/md5" //nolint:gosec // only to read existing keystores
	"crypto/pbkdf2"
	"crypto/rc4"  //nolint:gosec // only to read existing keystores
	"crypto/sha1" //nolint:gosec // only to read existing keystores
	"crypto/sha256"
	"crypto/sha512"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"slices"
	"unicode/utf16"
)

// Password-based decryption: PBES1 and PBES2 of RFC 8018, and the schemes of RFC 7292, appendix C.
const (
	oidPBES2     = "1.2.840.113549.1.5.13"
	oidPBKDF2    = "1.2.840.113549.1.5.12"
	oidMD5DES    = "1.2.840.113549.1.5.3"
	oidSHA1DES   = "1.2.840.113549.1.5.10"
	oidRC4128    = "1.2.840.113549.1.12.1.1"
	oidRC440     = "1.2.840.113549.1.12.1.2"
	oidTripleDES = "1.2.840.113549.1.12.1.3"
	oidTwoKeyDES = "1.2.840.113549.1.12.1.4"
	oidRC2128    = "1.2.840.113549.1.12.1.5"
	oidRC240     = "1.2.840.113549.1.12.1.6"
	oidJCEKS     = "1.3.6.1.4.1.42.2.19.1" // PBEWithMD5AndTripleDES

	// maxIterations bounds the time that a key derivation takes. It is Java's limit.
	maxIterations = 5_000_000

	// The purpose IDs of derivePKCS12.
	purposeKey = 1
	purposeIV  = 2
	purposeMAC = 3
)

// hashOf returns the hash of a digest or HMAC algorithm, or nil.
func hashOf(oid string) func() hash.Hash {
	switch oid {
	case "1.3.14.3.2.26", "1.2.840.113549.2.7":
		return sha1.New
	case "2.16.840.1.101.3.4.2.4", "1.2.840.113549.2.8":
		return sha256.New224
	case "2.16.840.1.101.3.4.2.1", "1.2.840.113549.2.9":
		return sha256.New
	case "2.16.840.1.101.3.4.2.2", "1.2.840.113549.2.10":
		return sha512.New384
	case "2.16.840.1.101.3.4.2.3", "1.2.840.113549.2.11":
		return sha512.New
	case "2.16.840.1.101.3.4.2.5", "1.2.840.113549.2.12":
		return sha512.New512_224
	case "2.16.840.1.101.3.4.2.6", "1.2.840.113549.2.13":
		return sha512.New512_256
	}
	return nil
}

func unsupported(oid string) error {
	return fmt.Errorf(
		"unsupported encryption algorithm %s; encrypt it with PBKDF2 and AES-CBC (openssl pkcs8 -topk8 -v2 "+
			"aes-256-cbc, or openssl pkcs12 -export)", oid)
}

func checkIterations(n int) error {
	if n < 1 || n > maxIterations {
		return fmt.Errorf("invalid iteration count %d: must be 1 to %d", n, maxIterations)
	}
	return nil
}

// openPKCS8 decrypts an EncryptedPrivateKeyInfo.
func openPKCS8(info element, password string) (crypto.PrivateKey, error) {
	der, err := decrypt(info.at(0), info.at(1).octets(), password)
	if err != nil {
		return nil, err
	}
	return parsePKCS8(der)
}

// decrypt decrypts data whose plaintext must be an ASN.1 sequence. None of the encryption schemes
// is authenticated, so any other plaintext is reported as a wrong password (errPassword).
func decrypt(algorithm element, data []byte, password string) (plain []byte, err error) {
	oid := algorithm.at(0).oid()
	params := algorithm.at(1)
	salt := params.at(0).octets()
	iterations := params.at(1).count()
	switch oid {
	case oidPBES2:
		plain, err = decryptPBES2(params, data, password)
	case oidMD5DES:
		plain, err = decryptPBES1(md5.New(), salt, iterations, data, password) //nolint:gosec // see import
	case oidSHA1DES:
		plain, err = decryptPBES1(sha1.New(), salt, iterations, data, password) //nolint:gosec // see import
	case oidJCEKS:
		plain, err = decryptJCEKS(salt, iterations, data, password)
	default:
		plain, err = decryptPKCS12(oid, salt, iterations, data, bmp(password))
		if password == "" && !isSequence(plain) { // some tools encode the empty password without a terminator
			plain, err = decryptPKCS12(oid, salt, iterations, data, nil)
		}
	}
	if err == nil && !isSequence(plain) {
		err = errPassword
	}
	return plain, err
}

func isSequence(b []byte) bool {
	e, err := parseBER(b)
	return err == nil && e.tag == tagSequence && len(e.raw) == len(b)
}

func decryptPBES2(params element, data []byte, password string) ([]byte, error) {
	scheme := params.at(1)
	newCipher := aes.NewCipher
	size := 0
	switch oid := scheme.at(0).oid(); oid {
	case "2.16.840.1.101.3.4.1.2":
		size = 16
	case "2.16.840.1.101.3.4.1.22":
		size = 24
	case "2.16.840.1.101.3.4.1.42":
		size = 32
	case "1.2.840.113549.3.7":
		newCipher = des.NewTripleDESCipher
		size = 24
	default:
		return nil, unsupported(oid)
	}
	key, err := derivePBKDF2(params.at(0), password, size)
	if err != nil {
		return nil, err
	}
	return decryptCBC(newCipher, key, scheme.at(1).octets(), data)
}

func derivePBKDF2(kdf element, password string, size int) ([]byte, error) {
	if oid := kdf.at(0).oid(); oid != oidPBKDF2 {
		return nil, unsupported(oid)
	}
	params := kdf.at(1)
	newHash := sha1.New
	for _, field := range params.children {
		if oid := field.at(0).oid(); oid != "" { // the optional PRF
			if newHash = hashOf(oid); newHash == nil {
				return nil, unsupported(oid)
			}
		}
	}
	if err := checkIterations(params.at(1).count()); err != nil {
		return nil, err
	}
	return pbkdf2.Key(newHash, password, params.at(0).octets(), params.at(1).count(), size)
}

// rehash computes an iterated hash with n rounds. The first round hashes start, and each later
// round hashes the previous digest followed by suffix.
func rehash(h hash.Hash, start, suffix []byte, n int) []byte {
	sum := bytes.Clone(start)
	for range n {
		h.Reset()
		h.Write(sum)
		h.Write(suffix)
		sum = h.Sum(sum[:0])
	}
	return sum
}

func decryptPBES1(h hash.Hash, salt []byte, iterations int, data []byte, password string) ([]byte, error) {
	if err := checkIterations(iterations); err != nil {
		return nil, err
	}
	derived := rehash(h, append([]byte(password), salt...), nil, iterations)
	return decryptCBC(des.NewCipher, derived[:8], derived[8:16], data)
}

// decryptJCEKS decrypts a JCEKS private key, deriving 16 bytes of key material from each half of
// the salt. Java first permutes a salt whose halves are equal, which happens for one random salt in
// 2^32. That is not supported here, so such a key is reported as having a wrong password.
func decryptJCEKS(salt []byte, iterations int, data []byte, password string) ([]byte, error) {
	if err := checkIterations(iterations); err != nil {
		return nil, err
	}
	half := len(salt) / 2
	//nolint:gosec // see import
	derived := slices.Concat(
		rehash(md5.New(), salt[:half], []byte(password), iterations),
		rehash(md5.New(), salt[half:], []byte(password), iterations),
	)
	return decryptCBC(des.NewTripleDESCipher, derived[:24], derived[24:], data)
}

func decryptPKCS12(oid string, salt []byte, iterations int, data, password []byte) ([]byte, error) {
	size := map[string]int{
		oidRC4128:    16,
		oidRC440:     5,
		oidTripleDES: 24,
		oidTwoKeyDES: 16,
		oidRC2128:    16,
		oidRC240:     5,
	}[oid]
	if size == 0 {
		return nil, unsupported(oid)
	}
	key, err := derivePKCS12(sha1.New, purposeKey, password, salt, iterations, size)
	if err != nil {
		return nil, err
	}
	newCipher := des.NewTripleDESCipher
	switch oid {
	case oidRC4128, oidRC440:
		stream, err := rc4.NewCipher(key) //nolint:gosec // see import
		if err != nil {
			return nil, err
		}
		plain := make([]byte, len(data))
		stream.XORKeyStream(plain, data)
		return plain, nil
	case oidRC2128, oidRC240:
		newCipher = newRC2
	case oidTwoKeyDES:
		key = append(key, key[:8]...)
	}
	iv, err := derivePKCS12(sha1.New, purposeIV, password, salt, iterations, 8)
	if err != nil {
		return nil, err
	}
	return decryptCBC(newCipher, key, iv, data)
}

// derivePKCS12 is the key derivation of RFC 7292, appendix B.2.
func derivePKCS12(newHash func() hash.Hash, purpose byte, password, salt []byte, iterations, size int) ([]byte, error) {
	if err := checkIterations(iterations); err != nil {
		return nil, err
	}
	h := newHash()
	v := h.BlockSize()
	fill := func(b []byte) []byte { // repeats b to a multiple of v
		return bytes.Repeat(b, 1+(v+len(b))/max(1, len(b)))[:(len(b)+v-1)/v*v]
	}
	input := slices.Concat(fill(salt), fill(password))
	var out []byte
	for len(out) < size {
		sum := rehash(h, append(bytes.Repeat([]byte{purpose}, v), input...), nil, iterations)
		out = append(out, sum...)
		addend := fill(sum)
		for block := range slices.Chunk(input, v) { // block += addend + 1
			for i, carry := v-1, 1; i >= 0; i-- {
				carry += int(block[i]) + int(addend[i])
				block[i] = byte(carry)
				carry = carry >> 8
			}
		}
	}
	return out[:size], nil
}

// utf16BE encodes a password as Java's keystores do; bmp adds the terminator of PKCS#12.
func utf16BE(s string) (b []byte) {
	for _, unit := range utf16.Encode([]rune(s)) {
		b = binary.BigEndian.AppendUint16(b, unit)
	}
	return b
}

func bmp(s string) []byte { return append(utf16BE(s), 0, 0) }

func decryptCBC(newCipher func([]byte) (cipher.Block, error), key, iv, data []byte) ([]byte, error) {
	block, err := newCipher(key)
	if err != nil {
		return nil, err
	}
	if len(iv) != block.BlockSize() || len(data) == 0 || len(data)%block.BlockSize() != 0 {
		return nil, errors.New("corrupt encrypted data: its length or its IV does not fit the cipher")
	}
	plain := make([]byte, len(data))
	cipher.NewCBCDecrypter(block, iv).CryptBlocks(plain, data)
	padding := int(plain[len(plain)-1])
	if padding == 0 || padding > block.BlockSize() ||
		!bytes.HasSuffix(plain, bytes.Repeat([]byte{byte(padding)}, padding)) {
		return nil, errPassword
	}
	return plain[:len(plain)-padding], nil
}
