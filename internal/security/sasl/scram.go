package sasl

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"hash"
	"math/big"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
)

// Limits of the SCRAM iteration count.
const (
	MinIterations = 4096
	MaxIterations = 16384
)

// maxScram is the maximum size of a client message, in bytes. It limits the memory that an
// unauthenticated client can hold, because the first message is kept until the second arrives.
const maxScram = 8 << 10

// Credential is a stored SCRAM credential (RFC 5802). It is enough to verify a password, but not to
// authenticate as the user elsewhere.
type Credential struct {
	Salt                 []byte
	StoredKey, ServerKey []byte
	Iterations           int
}

// Token is a delegation token, which a client can use instead of a password.
type Token struct {
	Owner   model.Principal
	Secret  string // the token's HMAC in base64, which serves as password
	Expires time.Time
}

// Users provides the credentials and delegation tokens for SCRAM authentication.
type Users interface {
	// Credential returns a user's credential for a mechanism.
	Credential(user, mechanism string) (Credential, bool)
	// Any returns an arbitrary credential for a mechanism, or false if there is none. It returns
	// the same one on every node as long as the credentials do not change.
	Any(mechanism string) (Credential, bool)
	// Token finds a delegation token by its id.
	Token(id string) (Token, bool)
}

// scramServer implements SCRAM (RFC 5802 and 7677) without channel binding. An unknown user or
// token is treated like a wrong password. Its salt is derived from its name, so repeating the
// request, on this node or another, reveals nothing.
//
// The server side is hand-written because libraries reject a client-final message whose nonce
// contains the client's part twice. librdkafka before 2.6.1 sends that, and Kafka accepts it.
type scramServer struct {
	mechanism string
	hash      func() hash.Hash
	users     Users
	tokens    bool // delegation tokens are enabled
	now       func() time.Time
	// secret seeds the decoy credentials if no real credential exists.
	secret [sha256.Size]byte
}

func scramHash(mechanism string) func() hash.Hash {
	if mechanism == config.ScramSHA512 {
		return sha512.New
	}
	return sha256.New
}

func newScram(mechanism string, cfg *Config) *scramServer {
	s := &scramServer{
		mechanism: mechanism, hash: scramHash(mechanism), users: cfg.Users, now: cfg.Now,
		tokens: cfg.Settings.String(config.DelegationTokenSecretKey) != "",
	}
	_, _ = rand.Read(s.secret[:]) // never fails
	return s
}

func (s *scramServer) begin() Exchange { return &scramExchange{s: s} }

type scramExchange struct {
	s          *scramServer
	user       string // "" before the first message
	credential Credential
	known      bool   // credential belongs to a real user or token
	token      *Token // the delegation token being used; nil for a user
	finished   bool

	givenUser string // replaces the name in the client's message; see ScramProxy
	clientKey []byte // recovered from a valid proof, and kept only with givenUser

	header      string // GS2 header of the client-first message
	authMessage string // client-first-message-bare and the server-first message, which the proof covers
	nonce       string // client nonce followed by server nonce
}

var errMessage = fmt.Errorf("%w: malformed SCRAM message", ErrCredentials)

// Next implements Exchange. The client and the server send two messages each.
func (x *scramExchange) Next(msg []byte) (response []byte, identity Identity, done bool, err error) {
	if len(msg) > maxScram {
		return nil, identity, false, fmt.Errorf("%w: SCRAM message too large: %d bytes, the limit is %d",
			ErrCredentials, len(msg), maxScram)
	}
	if x.user == "" {
		response, err = x.first(string(msg))
		return response, identity, false, err
	}
	if x.finished {
		return nil, identity, false, fmt.Errorf("%w: the SCRAM exchange has already ended", ErrCredentials)
	}
	x.finished = true
	response, err = x.last(string(msg))
	switch {
	case err != nil:
		return nil, identity, false, err
	case x.token != nil:
		return response, Identity{Principal: x.token.Owner, Token: true, Expires: x.token.Expires}, true, nil
	}
	return response, Identity{Principal: user(x.user)}, true, nil
}

// first handles the client-first message:
//
//	client  n,[a=authzid],n=user,r=nonce[,extension=…]…
//	server  r=combined nonce,s=salt,i=iterations
//
// Kafka's extension tokenauth=true means that the user name and password are a delegation token's
// ID and HMAC.
func (x *scramExchange) first(msg string) ([]byte, error) {
	fields := strings.Split(msg, ",")
	if len(fields) < 4 || fields[0] != "n" && fields[0] != "y" || !utf8.ValidString(msg) {
		return nil, errMessage
	}
	authzid, okAuthzid := saslName(strings.TrimPrefix(fields[1], "a="))
	name, okName := strings.CutPrefix(fields[2], "n=")
	name, okChars := saslName(name)
	if x.givenUser != "" {
		name = x.givenUser
		okChars = true
	}
	nonce, okNonce := strings.CutPrefix(fields[3], "r=")
	if !okAuthzid || fields[1] != "" && !strings.HasPrefix(fields[1], "a=") || !okName || !okChars || name == "" ||
		!okNonce || nonce == "" {
		return nil, errMessage
	}
	if authzid != "" && authzid != name {
		return nil, reject(
			"Authentication failed: Client requested an authorization id that is different from username")
	}
	byToken := slices.ContainsFunc(fields[4:], func(f string) bool { return strings.EqualFold(f, "tokenauth=true") })
	x.user = name
	x.lookup(name, byToken)
	var random [24]byte
	_, _ = rand.Read(random[:]) // never fails
	x.nonce = nonce + base64.StdEncoding.EncodeToString(random[:])
	x.header = fields[0] + "," + fields[1] + ","
	response := fmt.Sprintf("r=%s,s=%s,i=%d", x.nonce, base64.StdEncoding.EncodeToString(x.credential.Salt),
		x.credential.Iterations)
	x.authMessage = strings.TrimPrefix(msg, x.header) + "," + response
	return []byte(response), nil
}

// last handles the client-final message:
//
//	client  c=header in base64,r=nonce[,extension=…]…,p=proof
//	server  v=signature
func (x *scramExchange) last(msg string) ([]byte, error) {
	at := strings.LastIndex(msg, ",p=")
	if at < 0 {
		return nil, errMessage
	}
	fields := strings.Split(msg[:at], ",")
	proof, err := base64.StdEncoding.DecodeString(msg[at+3:])
	if err != nil || len(fields) < 2 || fields[0] != "c="+base64.StdEncoding.EncodeToString([]byte(x.header)) {
		return nil, errMessage
	}
	if nonce, ok := strings.CutPrefix(fields[1], "r="); !ok || !strings.HasSuffix(nonce, x.nonce) {
		return nil, fmt.Errorf("%w: SCRAM nonce mismatch", ErrCredentials)
	}
	about := []byte(x.authMessage + "," + msg[:at])
	mac := func(key []byte) []byte {
		m := hmac.New(x.s.hash, key)
		m.Write(about)
		return m.Sum(nil)
	}
	clientKey := mac(x.credential.StoredKey)
	if subtle.XORBytes(clientKey, clientKey, proof) != len(clientKey) || len(proof) != len(clientKey) {
		return nil, errMessage
	}
	stored := x.s.hash()
	stored.Write(clientKey)
	if !hmac.Equal(stored.Sum(nil), x.credential.StoredKey) || !x.known {
		return nil, fmt.Errorf("%w: invalid SCRAM client proof", ErrCredentials)
	}
	if x.givenUser != "" {
		x.clientKey = clientKey
	}
	return []byte("v=" + base64.StdEncoding.EncodeToString(mac(x.credential.ServerKey))), nil
}

// saslName decodes a name, in which =2C encodes a comma and =3D an equals sign.
func saslName(s string) (name string, ok bool) {
	if strings.Count(s, "=") != strings.Count(s, "=2C")+strings.Count(s, "=3D") {
		return "", false
	}
	return strings.NewReplacer("=2C", ",", "=3D", "=").Replace(s), true
}

// lookup selects the credential against which the client's proof is verified.
func (x *scramExchange) lookup(name string, byToken bool) {
	x.credential = x.s.decoy(name)
	if !byToken {
		if real, ok := x.s.users.Credential(name, x.s.mechanism); ok {
			x.known = true
			x.credential = real
		}
		return
	}
	if !x.s.tokens {
		return
	}
	// A token has no stored credential, so its keys are derived on every attempt. The same is done
	// for an unknown token, so that both take equally long.
	secret := string(x.credential.ServerKey)
	if t, ok := x.s.users.Token(name); ok && x.s.now().Before(t.Expires) {
		x.token = &t
		x.known = true
		secret = t.Secret
	}
	x.credential = NewCredential(x.s.mechanism, secret, x.credential.Salt, MinIterations)
}

// decoy returns a fake credential for a user that may not exist. It looks like a real one and is
// the same every time and on every node, because it is derived only from the name and a real
// credential's secret key.
func (s *scramServer) decoy(name string) Credential {
	like, ok := s.users.Any(s.mechanism)
	if !ok {
		like = Credential{Iterations: MinIterations, ServerKey: s.secret[:]}
	}
	derive := func(what string) []byte {
		m := hmac.New(s.hash, like.ServerKey)
		m.Write([]byte(what + "\x00" + name))
		return m.Sum(nil)
	}
	return Credential{
		Salt:       saltText(derive("salt")),
		StoredKey:  derive("stored key"),
		ServerKey:  derive("server key"),
		Iterations: like.Iterations,
	}
}

// saltText formats bytes as Kafka's tools format a salt: a 130-bit number in base 36.
func saltText(b []byte) []byte {
	n := new(big.Int).SetBytes(b)
	n.Rsh(n, uint(len(b)*8-130))
	return []byte(n.Text(36))
}

// NewSalt returns a random salt.
func NewSalt() []byte {
	b := make([]byte, sha256.Size)
	_, _ = rand.Read(b) // never fails
	return saltText(b)
}

// SaltedPassword returns the salted password, which a client sends when it sets a password and from
// which the credential's keys are derived. As in Kafka, the password's UTF-8 bytes are used without
// normalization.
func SaltedPassword(mechanism, password string, salt []byte, iterations int) []byte {
	hash := scramHash(mechanism)
	b, err := pbkdf2.Key(hash, password, salt, iterations, hash().Size())
	if err != nil {
		panic("BUG: PBKDF2 failed for a key of the hash's size: " + err.Error())
	}
	return b
}

// NewCredential derives a credential from a password.
func NewCredential(mechanism, password string, salt []byte, iterations int) Credential {
	return CredentialOf(mechanism, SaltedPassword(mechanism, password, salt, iterations), salt, iterations)
}

// CredentialOf derives a credential from a salted password.
func CredentialOf(mechanism string, salted, salt []byte, iterations int) Credential {
	hash := scramHash(mechanism)
	mac := func(text string) []byte {
		m := hmac.New(hash, salted)
		m.Write([]byte(text))
		return m.Sum(nil)
	}
	stored := hash()
	stored.Write(mac("Client Key"))
	return Credential{
		Salt:       slices.Clone(salt),
		StoredKey:  stored.Sum(nil),
		ServerKey:  mac("Server Key"),
		Iterations: iterations,
	}
}
