package point

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/pbkdf2"
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file encrypts ("seals") the secrets in a restore point, such as SCRAM credentials and connector passwords, so
// that access to the bucket does not reveal them. The cipher is AES-256-GCM. The key comes from the passphrase
// ottla.backup.key through PBKDF2, which makes guessing slow. Ordinary records are not encrypted.

const (
	// KeyIterations is the cost of deriving a key from a passphrase, as OWASP recommends for PBKDF2 with
	// SHA-256.
	KeyIterations = 600_000
	// maxIterations keeps a corrupt count in a manifest from making the derivation run for hours.
	maxIterations = 100 * KeyIterations

	keySize   = 32 // AES-256
	checkSize = 8
)

// KeyInfo is the public description of a key, which the manifest stores.
type KeyInfo struct {
	Iterations int `json:"iterations"`
	// Check is derived together with the key. It lets a reader distinguish a wrong passphrase from corrupt data.
	Check string `json:"check"`
}

// Key encrypts the secrets of a cluster's points. It is safe for concurrent use.
type Key struct {
	Info KeyInfo
	aead cipher.AEAD
}

// NewKey derives a key from the value of ottla.backup.key. The salt is the cluster's ID instead of a random value, so
// that all brokers derive the same key, and a later point can reuse the encrypted objects of an earlier point.
func NewKey(passphrase string, cluster model.ClusterID, iterations int) (*Key, error) {
	if iterations < 1 || iterations > maxIterations {
		return nil, fmt.Errorf("%w: its key has %d iterations", ErrCorrupt, iterations)
	}
	master, err := pbkdf2.Key(sha256.New, passphrase, []byte("ottla backup "+cluster), iterations, keySize)
	if err != nil {
		return nil, fmt.Errorf("deriving a key from ottla.backup.key: %w", err)
	}
	// One slow derivation yields both the AES key and the check value.
	derived, err := hkdf.Expand(sha256.New, master, "secrets", keySize+checkSize)
	if err != nil {
		return nil, fmt.Errorf("deriving a key from ottla.backup.key: %w", err)
	}
	block, err := aes.NewCipher(derived[:keySize])
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil, err
	}
	info := KeyInfo{Iterations: iterations, Check: hex.EncodeToString(derived[keySize:])}
	return &Key{Info: info, aead: aead}, nil
}

// Seal encrypts and authenticates data.
func (k *Key) Seal(data []byte) []byte { return k.aead.Seal(nil, nil, data, nil) }

func (k *Key) open(sealed []byte) ([]byte, error) {
	data, err := k.aead.Open(nil, nil, sealed, nil)
	if err != nil {
		return nil, fmt.Errorf("%w: its secrets cannot be decrypted: %w", ErrCorrupt, err)
	}
	return data, nil
}
