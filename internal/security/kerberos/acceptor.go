package kerberos

import (
	"cmp"
	"crypto/sha256"
	"encoding/asn1"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jcmturner/gokrb5/v8/crypto"
	"github.com/jcmturner/gokrb5/v8/iana/flags"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/iana/msgtype"
	"github.com/jcmturner/gokrb5/v8/iana/nametype"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"
)

// keytabRefresh is the age at which a keytab is read again.
const keytabRefresh = 2 * time.Second

// Acceptor authenticates clients to one service principal.
type Acceptor struct {
	cfg          Config
	name, realm  string
	defaultRealm string
	skew         time.Duration
	rules        []rule
	replays      *ReplayCache

	mu   sync.Mutex
	keys *keytab.Keytab
	read time.Time // when keys was read
}

// NewAcceptor reads the keytab and parses sasl.kerberos.principal.to.local.rules. It does not
// contact the KDC. The acceptors of a node must share one ReplayCache.
func NewAcceptor(cfg Config, rules []string, replays *ReplayCache) (*Acceptor, error) {
	conf, err := cfg.realms()
	if err != nil {
		return nil, err
	}
	a := &Acceptor{cfg: cfg, skew: conf.LibDefaults.Clockskew, replays: replays, read: time.Now()}
	if a.name, a.realm, err = cfg.principal(conf); err != nil {
		return nil, err
	}
	a.defaultRealm = cmp.Or(conf.LibDefaults.DefaultRealm, a.realm)
	if a.rules, err = parseRules(rules); err != nil {
		return nil, fmt.Errorf("sasl.kerberos.principal.to.local.rules: %w", err)
	}
	if a.keys, err = cfg.keytab(a.name, a.realm); err != nil {
		return nil, err
	}
	return a, nil
}

// key returns the service's key for a ticket. The service name in a ticket is not protected, so the
// key is always that of the configured principal.
func (a *Acceptor) key(t *messages.Ticket) (types.EncryptionKey, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if time.Since(a.read) > keytabRefresh {
		if keys, err := a.cfg.keytab(a.name, a.realm); err == nil { // the file may be in the middle of an update
			a.keys = keys
		}
		a.read = time.Now()
	}
	name := types.NewPrincipalName(nametype.KRB_NT_PRINCIPAL, a.name)
	key, _, err := a.keys.GetEncryptionKey(name, a.realm, t.EncPart.KVNO, t.EncPart.EType)
	if err != nil { // as in Java, try the newest key: keytabs for Active Directory often have wrong versions
		key, _, err = a.keys.GetEncryptionKey(name, a.realm, 0, t.EncPart.EType)
	}
	return key, err
}

// verify checks an AP-REQ (RFC 4120, 3.2.3) and fills in its decrypted parts.
func (a *Acceptor) verify(req *messages.APReq, now time.Time) error {
	if err := checkEncryption(req.Ticket.EncPart.EType); err != nil {
		return err
	}
	key, err := a.key(&req.Ticket)
	if err != nil || req.Ticket.Decrypt(key) != nil {
		return fmt.Errorf(
			"cannot decrypt a ticket for %.256s@%.256s (key version %d, encryption type %d) with the keytab of %s@%s",
			req.Ticket.SName.PrincipalNameString(), req.Ticket.Realm, req.Ticket.EncPart.KVNO, req.Ticket.EncPart.EType,
			a.name, a.realm)
	}
	ticket := &req.Ticket.DecryptedEncPart
	auth := &req.Authenticator
	if err := checkEncryption(ticket.Key.KeyType); err != nil {
		return err
	}
	plain, err := crypto.DecryptEncPart(req.EncryptedAuthenticator, ticket.Key, keyusage.AP_REQ_AUTHENTICATOR)
	if err != nil || auth.Unmarshal(plain) != nil {
		return errors.New("cannot decrypt the authenticator")
	}
	switch {
	case !auth.CName.Equal(ticket.CName) || auth.CRealm != ticket.CRealm:
		return errors.New("the authenticator and the ticket name different clients")
	case now.Sub(auth.CTime).Abs() > a.skew:
		return fmt.Errorf("clock skew too great: the client's clock differs by %v, the limit is %v",
			now.Sub(auth.CTime).Abs().Round(time.Second), a.skew)
	case ticket.StartTime.Sub(now) > a.skew || types.IsFlagSet(&ticket.Flags, flags.Invalid):
		return errors.New("the ticket is not valid yet")
	case now.Sub(ticket.EndTime) > a.skew:
		return errors.New("the ticket has expired")
	case auth.Cksum.CksumType != checksumGSSAPI || len(auth.Cksum.Checksum) < checksumSize:
		return errors.New("the authenticator has no GSSAPI checksum")
	case a.replays.add(plain, now, 2*a.skew):
		return errors.New("the request is a replay")
	}
	return nil
}

// ReplayCache remembers the valid authenticators that a node has seen. The zero value is ready for
// use.
type ReplayCache struct {
	mu         sync.Mutex
	young, old map[[16]byte]bool
	rotated    time.Time
	keep       time.Duration // the longest that any acceptor needs
}

// add records an authenticator for at least keep, and reports whether it was already known.
func (c *ReplayCache) add(authenticator []byte, now time.Time, keep time.Duration) (known bool) {
	sum := sha256.Sum256(authenticator)
	id := [16]byte(sum[:])
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.keep = max(c.keep, keep); c.young == nil || now.Sub(c.rotated) > c.keep {
		c.young, c.old = make(map[[16]byte]bool), c.young
		c.rotated = now
	}
	known = c.young[id] || c.old[id]
	c.young[id] = true
	return known
}

// Server is the server side of one exchange.
type Server struct {
	acceptor *Acceptor
	session  *session // nil until the ticket is verified
	offered  bool     // the security layers have been offered
	user     string
}

// Begin starts an exchange.
func (a *Acceptor) Begin() *Server { return &Server{acceptor: a} }

// Accept consumes the client's next message and returns the response. A user that is not empty is
// the short name of the authenticated client, and ends the exchange.
func (s *Server) Accept(msg []byte) (response []byte, user string, err error) {
	defer recoverMalformed(&err)
	if s.session == nil {
		if response, err = s.establish(msg); err != nil || response != nil {
			return response, "", err
		}
	}
	if !s.offered {
		s.offered = true
		response, err = s.session.wrap([]byte(noSecurityLayer))
		return response, "", err
	}
	// An authorization ID may follow the client's choice. Kafka ignores it too.
	choice, err := s.session.unwrap(msg)
	if err != nil {
		return nil, "", err
	}
	if len(choice) < len(noSecurityLayer) || choice[0]&noSecurityLayer[0] == 0 {
		return nil, "", errors.New("the client requires a SASL security layer, which is not supported; use SASL_SSL")
	}
	return nil, s.user, nil
}

// establish verifies the client's first token. It returns an AP-REP if the client requested mutual
// authentication.
func (s *Server) establish(token []byte) ([]byte, error) {
	message, err := contextMessage(tokenAPReq, token)
	if err != nil {
		return nil, err
	}
	var req messages.APReq
	if err := req.Unmarshal(message); err != nil {
		return nil, err
	}
	if err := s.acceptor.verify(&req, time.Now()); err != nil {
		return nil, err
	}
	ticket := &req.Ticket.DecryptedEncPart
	auth := &req.Authenticator
	s.user, err = shortName(s.acceptor.rules, s.acceptor.defaultRealm, ticket.CName.NameString, ticket.CRealm)
	if err != nil {
		return nil, err
	}
	established := &session{key: ticket.Key, flags: sentByAcceptor, sequence: uint64(uint32(auth.SeqNumber))}
	if len(auth.SubKey.KeyValue) > 0 {
		established.key = auth.SubKey
	}
	if err := checkEncryption(established.key.KeyType); err != nil {
		return nil, err
	}
	s.session = established
	if binary.LittleEndian.Uint32(auth.Cksum.Checksum[20:])&flagMutual == 0 &&
		req.APOptions.At(flags.APOptionMutualRequired) == 0 {
		return nil, nil
	}
	sequence := newSequence()
	s.session.sequence = uint64(sequence)
	return reply(auth, ticket.Key, sequence)
}

// reply returns the token with an AP-REP (RFC 4120, 5.5.2), which gokrb5 cannot encode.
func reply(auth *types.Authenticator, key types.EncryptionKey, sequence int64) ([]byte, error) {
	part, err := asn1.MarshalWithParams(struct {
		Time     time.Time `asn1:"generalized,explicit,tag:0"`
		Micros   int       `asn1:"explicit,tag:1"`
		Sequence int64     `asn1:"explicit,tag:3"`
	}{auth.CTime.UTC(), auth.Cusec, sequence}, "application,explicit,tag:27")
	if err != nil {
		return nil, err
	}
	encrypted, err := crypto.GetEncryptedData(part, key, keyusage.AP_REP_ENCPART, 0)
	if err != nil {
		return nil, err
	}
	message, err := asn1.MarshalWithParams(struct {
		Version int                 `asn1:"explicit,tag:0"`
		Type    int                 `asn1:"explicit,tag:1"`
		Part    types.EncryptedData `asn1:"explicit,tag:2"`
	}{5, msgtype.KRB_AP_REP, encrypted}, "application,explicit,tag:15")
	if err != nil {
		return nil, err
	}
	return contextToken(tokenAPRep, message)
}
