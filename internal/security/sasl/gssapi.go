package sasl

import "fmt"

// GSSContext is the server side of one GSSAPI exchange. Package kerberos implements it.
type GSSContext interface {
	// Accept consumes the client's next message and returns the response. A user that is not empty
	// is the short name of the authenticated client.
	Accept(msg []byte) (response []byte, user string, err error)
}

// gssapi implements GSSAPI (RFC 4752).
type gssapi struct{ context GSSContext }

// Next implements Exchange. As in Kafka, the ticket's expiry does not limit the session.
func (g gssapi) Next(msg []byte) (response []byte, identity Identity, done bool, err error) {
	response, name, err := g.context.Accept(msg)
	if err != nil {
		return nil, identity, false, fmt.Errorf("%w: %w", ErrCredentials, err)
	}
	return response, Identity{Principal: user(name)}, name != "", nil
}
