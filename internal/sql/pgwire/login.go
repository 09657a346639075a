package pgwire

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/twmb/franz-go/pkg/kgo"
	kafkasasl "github.com/twmb/franz-go/pkg/sasl"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/revoke"
)

// hostCheckInterval is how often a connection checks whether its user has got an ACL for an address.
const hostCheckInterval = time.Second

var errRevoked = sqlstate.Errorf(sqlstate.AdminShutdown, "terminating connection: the user's credentials were revoked")

// A credential is what a login leaves for the user's connections to the brokers.
type credential struct {
	options       []kgo.Opt
	mechanism     string // that has accepted a password; "" for other logins
	isCertificate bool   // there are no options, because the server lacks the key
}

// login authenticates the user of the startup message, and acquires that user's session.
func (c *conn) login(user string) error {
	if user == "" {
		return sqlstate.Errorf(sqlstate.InvalidAuthorization, "no user name in the startup packet")
	}
	c.who.user = user
	cluster := c.server.cfg.Cluster
	mark := cluster.Sessions.Mark()
	proof, err := c.authenticate()
	if err != nil {
		return err
	}
	if proof.isCertificate || cluster.byHost(c.who.user, c.tokenGroups) {
		address, err := netip.ParseAddrPort(c.socket.RemoteAddr().String())
		if err != nil {
			return err
		}
		c.who.host = address.Addr().Unmap()
		proof.options = cluster.Assume(c.who.user, c.who.host, c.tokenGroups...)
	}
	if proof.mechanism != "" {
		session := revoke.Session{User: user, Mechanism: proof.mechanism, End: func() { c.end(errRevoked) }}
		context.AfterFunc(c.ctx, cluster.Sessions.Add(mark, session))
	}
	c.session, c.registry = c.server.sessions.acquire(c.who, proof.options)
	c.writes = c.session.NewTransaction()
	return nil
}

// authenticate chooses the kind of login. A certificate of another user than the startup message names is ignored.
func (c *conn) authenticate() (credential, error) {
	cluster := c.server.cfg.Cluster
	certified, hasCertificate := c.certifiedUser()
	switch {
	case !cluster.RequiresLogin():
		return credential{options: cluster.Options}, nil
	case cluster.Tokens != nil && c.who.user == TokenUser:
		return c.tokenLogin()
	case hasCertificate && certified == c.who.user:
		return credential{isCertificate: true}, nil
	case cluster.Scram != nil:
		return c.withPassword(c.scramLogin())
	case cluster.Passwords != nil:
		return c.withPassword(c.passwordLogin())
	case hasCertificate:
		return credential{}, sqlstate.Errorf(sqlstate.InvalidAuthorization,
			"the client certificate belongs to another user; connect as the user %.256q", certified)
	}
	var ways []string
	if cluster.Tokens != nil {
		ways = append(ways, "as the user "+TokenUser+" with an OAuth token as the password")
	}
	if cluster.Certificate != nil {
		ways = append(ways, "with a client certificate that the brokers trust (sslcert and sslkey)")
	}
	return credential{}, sqlstate.Errorf(sqlstate.InvalidAuthorization,
		"the cluster accepts no passwords; connect %s", strings.Join(ways, ", or "))
}

func (c *conn) certifiedUser() (string, bool) {
	secure, isEncrypted := c.socket.(*tls.Conn)
	if !isEncrypted || c.server.cfg.Cluster.Certificate == nil {
		return "", false
	}
	state := secure.ConnectionState()
	if len(state.PeerCertificates) == 0 {
		return "", false
	}
	return c.server.cfg.Cluster.Certificate(&state)
}

// withPassword completes a login from the results of scramLogin or passwordLogin.
func (c *conn) withPassword(mechanism kafkasasl.Mechanism, err error) (credential, error) {
	cluster := c.server.cfg.Cluster
	if errors.Is(err, errCredentials) {
		c.server.cfg.Log.Info("PostgreSQL authentication failed", "user", c.who.user, "client", c.socket.RemoteAddr())
		advice := "" // the same for every name, so it does not reveal which users exist
		if cluster.Scram != nil {
			advice = "\nThe user needs a password for SCRAM-SHA-256: ottla user create NAME -m SCRAM-SHA-256"
		}
		return credential{}, sqlstate.Errorf(sqlstate.InvalidPassword,
			"password authentication failed for user %.64q%s", c.who.user, advice)
	}
	if err != nil {
		return credential{}, err
	}
	options := slices.Concat(cluster.Options, []kgo.Opt{kgo.SASL(mechanism)})
	return credential{options: options, mechanism: mechanism.Name()}, nil
}

// checkHost ends a connection whose session has the server's address, once the user's ACLs depend on the address.
func (c *conn) checkHost() error {
	cluster := c.server.cfg.Cluster
	if cluster.ByHost == nil || c.who.host.IsValid() || time.Since(c.hostChecked) < hostCheckInterval {
		return nil
	}
	c.hostChecked = time.Now()
	if cluster.ByHost(c.who.user, c.tokenGroups...) {
		return sqlstate.Errorf(sqlstate.AdminShutdown,
			"terminating connection: the user's ACLs now depend on the client's address; connect again")
	}
	return nil
}

// challenge sends an authentication request, and decodes the client's response.
func (c *conn) challenge(request pgproto3.BackendMessage, response pgproto3.FrontendMessage) error {
	c.send(request)
	c.flush()
	kind, body, err := c.readMessage(maxSecretMessage)
	if err != nil {
		return err
	}
	if kind != passwordMessage {
		return protocolError("expected an authentication response, but got a message of type %q", kind)
	}
	return decodeMessage(response, body)
}

// scramLogin checks a password with SCRAM-SHA-256, without channel binding. PostgreSQL's clients normalize a password
// with SASLprep, but Kafka's credentials are derived from the password as it was typed. A password that SASLprep
// changes therefore works only with passwordLogin.
func (c *conn) scramLogin() (kafkasasl.Mechanism, error) {
	var first pgproto3.SASLInitialResponse
	offer := &pgproto3.AuthenticationSASL{AuthMechanisms: []string{config.ScramSHA256}}
	if err := c.challenge(offer, &first); err != nil {
		return nil, err
	}
	if first.AuthMechanism != config.ScramSHA256 {
		return nil, protocolError("invalid SASL mechanism %.40q: expected %s", first.AuthMechanism, config.ScramSHA256)
	}
	exchange := c.server.cfg.Cluster.Scram.Begin(c.who.user)
	serverFirst, _, _, err := exchange.Next(first.Data)
	if err != nil {
		return nil, protocolError("malformed SCRAM message")
	}
	var final pgproto3.SASLResponse
	if err := c.challenge(&pgproto3.AuthenticationSASLContinue{Data: serverFirst}, &final); err != nil {
		return nil, err
	}
	serverFinal, _, done, err := exchange.Next(final.Data)
	if err != nil || !done {
		return nil, errCredentials
	}
	c.send(&pgproto3.AuthenticationSASLFinal{Data: serverFinal})
	keys := exchange.Keys()
	c.who.credential = keys.Fingerprint()
	return keyMechanism{keys}, nil
}

// readSecret asks for a password in the clear.
func (c *conn) readSecret() (string, error) {
	if !c.isEncrypted() {
		return "", sqlstate.Errorf(sqlstate.InvalidAuthorization,
			"the server accepts passwords only over TLS; connect with sslmode=require")
	}
	var response pgproto3.PasswordMessage
	err := c.challenge(&pgproto3.AuthenticationCleartextPassword{}, &response)
	c.who.credential = sha256.Sum256([]byte(response.Password))
	return response.Password, err
}

func (c *conn) passwordLogin() (kafkasasl.Mechanism, error) {
	password, err := c.readSecret()
	if err != nil {
		return nil, err
	}
	if password == "" {
		return nil, errCredentials
	}
	mechanism, err := c.server.cfg.Cluster.checkPassword(c.ctx, c.who.user, password)
	if err != nil && !errors.Is(err, errCredentials) {
		// The cause names brokers, and this client has not logged in.
		c.server.cfg.Log.Warn("cannot check the password of a PostgreSQL client", "error", err)
		return nil, sqlstate.Errorf(sqlstate.ConnectionFailure,
			"cannot check the password with the brokers; the server's log has the cause")
	}
	return mechanism, err
}
