package pgwire

import (
	"context"
	"crypto/sha256"
	"errors"
	"net/netip"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	kafkasasl "github.com/twmb/franz-go/pkg/sasl"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/revoke"
)

// hostCheckInterval is how often a connection checks whether its user has got an ACL for an address.
const hostCheckInterval = time.Second

var errRevoked = sqlstate.Errorf(sqlstate.AdminShutdown, "terminating connection: the user's credentials were revoked")

// login authenticates the user of the startup message, and acquires that user's session.
func (c *conn) login(user string) (err error) {
	if user == "" {
		return sqlstate.Errorf(sqlstate.InvalidAuthorization, "no user name in the startup packet")
	}
	c.who.user = user
	cluster := c.server.cfg.Cluster
	mark := cluster.Sessions.Mark()
	var mechanism kafkasasl.Mechanism
	if cluster.Scram != nil {
		mechanism, err = c.scramLogin()
	} else if cluster.Passwords != nil {
		mechanism, err = c.passwordLogin()
	}
	if errors.Is(err, errCredentials) {
		c.server.cfg.Log.Info("PostgreSQL authentication failed", "user", user, "client", c.socket.RemoteAddr())
		advice := "" // the same for every name, so it does not reveal which users exist
		if cluster.Scram != nil {
			advice = "\nThe user needs a password for SCRAM-SHA-256: ottla user create NAME -m SCRAM-SHA-256"
		}
		return sqlstate.Errorf(sqlstate.InvalidPassword,
			"password authentication failed for user %.64q%s", user, advice)
	}
	if err != nil {
		return err
	}
	if cluster.byHost(user) {
		address, err := netip.ParseAddrPort(c.socket.RemoteAddr().String())
		if err != nil {
			return err
		}
		c.who.host = address.Addr().Unmap()
	}
	if mechanism != nil {
		session := revoke.Session{User: user, Mechanism: mechanism.Name(), End: func() { c.end(errRevoked) }}
		context.AfterFunc(c.ctx, cluster.Sessions.Add(mark, session))
	}
	c.session = c.server.sessions.acquire(c.who, mechanism)
	c.writer = c.session.NewWriter()
	return nil
}

// checkHost ends a connection whose session has the server's address, once the user's ACLs depend on the address.
func (c *conn) checkHost() error {
	cluster := c.server.cfg.Cluster
	if cluster.ByHost == nil || c.who.host.IsValid() || time.Since(c.hostChecked) < hostCheckInterval {
		return nil
	}
	c.hostChecked = time.Now()
	if cluster.ByHost(c.who.user) {
		return sqlstate.Errorf(sqlstate.AdminShutdown,
			"terminating connection: the user's ACLs now depend on the client's address; connect again")
	}
	return nil
}

// challenge sends an authentication request, and decodes the client's response.
func (c *conn) challenge(request pgproto3.BackendMessage, response pgproto3.FrontendMessage) error {
	c.send(request)
	c.flush()
	kind, body, err := c.readMessage(maxLoginMessage)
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

func (c *conn) passwordLogin() (kafkasasl.Mechanism, error) {
	if !c.isEncrypted() {
		return nil, sqlstate.Errorf(sqlstate.InvalidAuthorization,
			"the server accepts passwords only over TLS; connect with sslmode=require")
	}
	var response pgproto3.PasswordMessage
	if err := c.challenge(&pgproto3.AuthenticationCleartextPassword{}, &response); err != nil {
		return nil, err
	}
	if response.Password == "" {
		return nil, errCredentials
	}
	c.who.credential = sha256.Sum256([]byte(response.Password))
	mechanism, err := c.server.cfg.Cluster.checkPassword(c.ctx, c.who.user, response.Password)
	if err != nil && !errors.Is(err, errCredentials) {
		// The cause names brokers, and this client has not logged in.
		c.server.cfg.Log.Warn("cannot check the password of a PostgreSQL client", "error", err)
		return nil, sqlstate.Errorf(sqlstate.ConnectionFailure,
			"cannot check the password with the brokers; the server's log has the cause")
	}
	return mechanism, err
}
