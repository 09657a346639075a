package sasl

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
)

// ScramProxy verifies SCRAM-SHA-256 logins for a service that then connects to the brokers as the same user. A valid
// proof reveals the client key, which is all that such a connection needs. It is safe for concurrent use.
type ScramProxy struct{ server scramServer }

// NewScramProxy returns a proxy for the given users. It does not accept delegation tokens.
func NewScramProxy(users Users) *ScramProxy {
	p := &ScramProxy{scramServer{mechanism: config.ScramSHA256, hash: sha256.New, users: users}}
	_, _ = rand.Read(p.server.secret[:]) // never fails
	return p
}

// ProxyExchange is one login at a ScramProxy.
type ProxyExchange struct{ scramExchange }

// Begin starts the login of a user whose name is known already. The name in the client's message is ignored, because
// PostgreSQL's clients leave it empty.
func (p *ScramProxy) Begin(user string) *ProxyExchange {
	return &ProxyExchange{scramExchange{s: &p.server, givenUser: user}}
}

// Keys returns the user's keys, once the exchange has succeeded.
func (x *ProxyExchange) Keys() *ScramKeys {
	return &ScramKeys{user: x.user, clientKey: x.clientKey, serverKey: x.credential.ServerKey}
}

// ScramKeys authenticate a user until the password changes. They must stay in memory.
type ScramKeys struct {
	user                 string
	clientKey, serverKey []byte
}

// Fingerprint is equal for keys of the same stored credential.
func (k *ScramKeys) Fingerprint() [sha256.Size]byte { return sha256.Sum256(k.serverKey) }

// KeyLogin is the client's side of one SCRAM-SHA-256 exchange with ScramKeys.
type KeyLogin struct {
	keys      *ScramKeys
	nonce     string
	firstBare string // the client-first message without its header
	verifier  string // the server-final message to expect; "" until the proof is sent
}

// gs2Header means no channel binding and no authorization ID.
const gs2Header = "n,,"

// Login starts an exchange, and returns its first message.
func (k *ScramKeys) Login() (*KeyLogin, []byte) {
	name := strings.NewReplacer("=", "=3D", ",", "=2C").Replace(k.user)
	l := &KeyLogin{keys: k, nonce: rand.Text()}
	l.firstBare = "n=" + name + ",r=" + l.nonce
	return l, []byte(gs2Header + l.firstBare)
}

// Challenge takes a message of the server, and returns the response unless the exchange is done.
func (l *KeyLogin) Challenge(msg []byte) (done bool, response []byte, err error) {
	if l.verifier != "" {
		if !hmac.Equal(msg, []byte(l.verifier)) {
			return false, nil, errors.New("the broker's SCRAM signature is invalid")
		}
		return true, nil, nil
	}
	nonceField, _, _ := strings.Cut(string(msg), ",")
	if !strings.HasPrefix(nonceField, "r="+l.nonce) {
		return false, nil, errors.New("the broker's SCRAM nonce does not continue the client's")
	}
	final := "c=" + base64.StdEncoding.EncodeToString([]byte(gs2Header)) + "," + nonceField
	sign := func(key []byte) []byte {
		m := hmac.New(sha256.New, key)
		m.Write([]byte(l.firstBare + "," + string(msg) + "," + final))
		return m.Sum(nil)
	}
	storedKey := sha256.Sum256(l.keys.clientKey)
	proof := sign(storedKey[:])
	subtle.XORBytes(proof, proof, l.keys.clientKey)
	l.verifier = "v=" + base64.StdEncoding.EncodeToString(sign(l.keys.serverKey))
	return false, []byte(final + ",p=" + base64.StdEncoding.EncodeToString(proof)), nil
}
