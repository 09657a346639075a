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

const (
	// KeyIterations is the cost of deriving a key from a passphrase, as OWASP recommends for PBKDF2 with
	// SHA-256.
	KeyIterations = 600_000
	// maxIterations keeps a corrupt manifest from blocking a restore.
	maxIterations = 100 * KeyIterations

	keySize   = 32 // AES-256
	checkSize = 8
)

// KeyInfo is what a point reveals about its key.
type KeyInfo struct {
	Iterations int `json:"iterations"`
	// Check tells keys apart.
	Check string `json:"check"`
}

// Key encrypts the secrets of a cluster's points. It is safe for concurrent use.
type Key struct {
	Info KeyInfo
	aead cipher.AEAD
}

// NewKey derives a key from the value of ottla.backup.key. The salt is the cluster's ID, so that all
// brokers derive the same key, and points can share sealed pieces.
func NewKey(passphrase string, cluster model.ClusterID, iterations int) (*Key, error) {
	if iterations < 1 || iterations > maxIterations {
		return nil, fmt.Errorf("%w: its key has %d iterations", ErrCorrupt, iterations)
	}
	master, err := pbkdf2.Key(sha256.New, passphrase, []byte("ottla backup "+cluster), iterations, keySize)
	if err != nil {
		return nil, fmt.Errorf("deriving a key from ottla.backup.key: %w", err)
	}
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
