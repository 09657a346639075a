package sasl

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"unicode/utf8"
)

// plain implements PLAIN (RFC 4616): the client sends its user name and password in one message:
//
//	│ authzid, empty or the user │ NUL │ user │ NUL │ password │
type plain struct {
	// users maps user names to password digests, so that every comparison takes the same time.
	users map[string][sha256.Size]byte
}

func newPlain(users map[string]string) *plain {
	p := &plain{users: make(map[string][sha256.Size]byte, len(users))}
	for name, password := range users {
		p.users[name] = sha256.Sum256([]byte(password))
	}
	return p
}

func (p *plain) begin() Exchange { return p }

// Next implements Exchange. There is only one message, so plain keeps no per-exchange state.
func (p *plain) Next(msg []byte) (response []byte, identity Identity, done bool, err error) {
	if n := bytes.Count(msg, []byte{0}) + 1; n != 3 {
		return nil, identity, false, reject(fmt.Sprintf("Invalid SASL/PLAIN response: expected 3 tokens, got %d", n))
	}
	parts := bytes.Split(msg, []byte{0})
	switch {
	case len(parts[1]) == 0:
		return nil, identity, false, reject("Authentication failed: username not specified")
	case len(parts[2]) == 0:
		return nil, identity, false, reject("Authentication failed: password not specified")
	case !utf8.Valid(msg):
		return nil, identity, false, fmt.Errorf("%w: the message is not UTF-8", ErrCredentials)
	}
	given := sha256.Sum256(parts[2])
	want, known := p.users[string(parts[1])]
	same := subtle.ConstantTimeCompare(given[:], want[:]) == 1
	switch {
	case !same || !known:
		return nil, identity, false, reject("Authentication failed: Invalid username or password")
	case len(parts[0]) > 0 && !bytes.Equal(parts[0], parts[1]):
		return nil, identity, false, reject(
			"Authentication failed: Client requested an authorization id that is different from username")
	}
	return nil, Identity{Principal: user(string(parts[1]))}, true, nil
}
