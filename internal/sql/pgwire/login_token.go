package pgwire

import (
	"context"
	"errors"
	"time"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/kafka/config"
)

// TokenUser is the user name of a client whose password is an OAuth token. The server must choose between SCRAM and a
// password in the clear before it sees the password, and every driver can set the name.
const TokenUser = config.OAuthBearer

var errExpired = sqlstate.Errorf(sqlstate.AdminShutdown,
	"terminating connection: the OAuth token has expired; connect again with a new token")

// tokenLogin replaces the connection's user with the user of the token. The connection ends with the token, because the
// protocol cannot renew a password, and the session could not connect to another broker.
func (c *conn) tokenLogin() (credential, error) {
	text, err := c.readSecret()
	if err != nil {
		return credential{}, err
	}
	token, err := c.server.cfg.Cluster.Tokens.TokenLogin(c.ctx, text)
	if errors.Is(err, httpauth.ErrCredentials) {
		c.server.cfg.Log.Info("PostgreSQL authentication failed", "user", TokenUser, "client", c.socket.RemoteAddr())
		return credential{}, sqlstate.Errorf(sqlstate.InvalidPassword, "authentication failed: %v", err)
	}
	if err != nil { // the cause names brokers, and this client has not logged in
		c.server.cfg.Log.Warn("cannot check the token of a PostgreSQL client", "error", err)
		return credential{}, sqlstate.Errorf(sqlstate.ConnectionFailure,
			"cannot check the token with the brokers; the server's log has the cause")
	}
	if token.User == "" {
		return credential{}, sqlstate.Errorf(sqlstate.InvalidAuthorization, "the token has no subject (sub)")
	}
	c.who.user = token.User
	c.tokenGroups = token.Groups
	expiry := time.AfterFunc(time.Until(token.Expires), func() { c.end(errExpired) })
	context.AfterFunc(c.ctx, func() { expiry.Stop() })
	return credential{options: token.Options}, nil
}
