package httpauth

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
)

// Caller is the sender of a request, as far as the request and its connection show.
type Caller struct {
	User, Password string // empty for a guest, which is a caller without a password
	Address        netip.Addr
	// Local is set if Address is also the address at which the caller has reached the listener.
	Local bool
	// TLS is nil unless the caller has a certificate that the listener has verified.
	TLS *tls.ConnectionState
}

// GuestOf returns the sender of a request without its password. X-Forwarded-For is ignored, because any client can
// send it.
func GuestOf(r *http.Request) Caller {
	by := Caller{Address: addressOf(r.RemoteAddr)}
	if listener, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok {
		by.Local = by.Address == addressOf(listener.String())
	}
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		by.TLS = r.TLS
	}
	return by
}

func addressOf(hostPort string) netip.Addr {
	at, _ := netip.ParseAddrPort(hostPort) // the invalid address matches no ACL for a host
	return at.Addr().Unmap()
}

// IsGuest reports whether the caller has sent neither a name nor a password.
func (c Caller) IsGuest() bool { return c.User == "" && c.Password == "" }

// String returns the subject of a sentence about the caller.
func (c Caller) String() string {
	if c.IsGuest() {
		return "A client without a password"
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
