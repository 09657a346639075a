package httpauth

import (
	"crypto/tls"
	"net/http"
	"net/netip"

	"ottla.dev/ottla/internal/sys/listener"
)

// Caller is the sender of a request, as far as the request and its connection show.
type Caller struct {
	// User and Password are empty for a guest, which is a caller without a password or a token. With a token, User is
	// the name that the token claims.
	User, Password string
	Token          string // an OAuth token
	Address        netip.Addr
	// Local is set if Address is also the address at which the caller has reached the listener.
	Local bool
	// TLS is nil unless the caller has a certificate that the listener has verified.
	TLS *tls.ConnectionState
}

// GuestOf returns the sender of a request without its password or token.
func GuestOf(r *http.Request) Caller {
	by := Caller{Address: listener.Caller(r), Local: listener.IsLocal(r)}
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		by.TLS = r.TLS
	}
	return by
}

// CallerOf returns the sender of a request, with credentials that have not been checked. It ignores a kind of
// credentials that the cluster does not take, because a reverse proxy may have checked them. It is safe to call on nil.
func (u *Users) CallerOf(r *http.Request) Caller {
	by := GuestOf(r)
	if token := listener.BearerOf(r); token != "" && u.TakesTokens() {
		claimed, _ := u.readToken(token) // Denied returns the error
		by.User = claimed.User
		by.Token = token
	} else if u.TakesPasswords() {
		by.User, by.Password, _ = r.BasicAuth()
	}
	return by
}

// IsGuest reports whether the caller has sent no name, password or token.
func (c Caller) IsGuest() bool { return c.User == "" && c.Password == "" && c.Token == "" }

// String returns the subject of a sentence about the caller.
func (c Caller) String() string {
	switch {
	case c.IsGuest() && c.TLS != nil:
		return "The client with the certificate " + c.TLS.PeerCertificates[0].Subject.String()
	case c.IsGuest():
		return "A client without a password"
	case c.User == "":
		return "The user of the token"
	}
	return "User " + c.User
}

// Rights are a caller's authorized operations on the cluster and on some topics. They are bit sets, as in Kafka's
// responses.
type Rights struct {
	Cluster int32
	Topics  map[string]int32
	// Anonymous is set if the caller has proved no identity, and so is not just any user.
	Anonymous bool
}

// AllRights returns rights that allow every request.
func AllRights() Rights {
	const everyBit = -1
	return Rights{Cluster: everyBit}
}

func (r Rights) on(topic string) operations {
	return operations{cluster: r.Cluster, topic: r.Topics[topic], anonymous: r.Anonymous}
}
