package keystore

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"ottla.dev/ottla/connect"
)

// The default of most drivers sends the password to whoever answers. That is usual within a private network, and a leak
// on the internet. So unless a config states its TLS mode, a connection to a public address is encrypted and verified.
// A host name does not show which it is, so this file decides on the address that is dialled.

// A Control is net.Dialer.Control. It must be called with the IP address and port before each connection.
type Control func(network, address string, conn syscall.RawConn) error

var errPublic = errors.New("the address is public")

// Connect calls open, which connects to a database. If verify is set, open must use VerifyFull and no fallback, and
// otherwise the config's own mode. isStated tells whether the user has chosen that mode. remedy completes the advice to
// name the server's CA.
func Connect[T any](
	host connect.Host, isStated bool, remedy string, open func(verify bool, control Control) (T, error),
) (T, error) {
	allowAll := func(string, string, syscall.RawConn) error { return nil }
	if isStated {
		return open(false, allowAll)
	}
	classify := isPublic
	if test, ok := host.(interface{ IsPublic(netip.Addr) bool }); ok { // tests reach only loopback
		classify = test.IsPublic
	}

	// After a public address, the first attempt dials no other, so that several hosts are still tried in their order.
	var reachedPublic atomic.Bool
	conn, err := open(false, func(_, address string, _ syscall.RawConn) error {
		at, err := netip.ParseAddrPort(address)
		if err == nil && classify(at.Addr()) || reachedPublic.Load() {
			reachedPublic.Store(true)
			return errPublic
		}
		return nil
	})
	if err == nil || !reachedPublic.Load() {
		return conn, err
	}
	conn, err = open(true, allowAll)
	if mayConcernTLS(err) {
		err = fmt.Errorf("%w; the server's address is public, so TLS is required and verified: name its CA in %s",
			err, remedy)
	}
	return conn, err
}

// mayConcernTLS reports whether a driver's error may come from TLS. A server without TLS may also just close the
// connection.
func mayConcernTLS(err error) bool {
	return err != nil && regexp.MustCompile(`(?i)tls|x509|\bEOF\b|connection reset`).MatchString(err.Error())
}

// isPublic reports whether the way to an address can lead through the internet.
func isPublic(address netip.Addr) bool {
	address = address.Unmap().WithZone("")
	// Clouds, container platforms and VPNs also use these ranges, which are not routed on the internet.
	isInternal := slices.ContainsFunc([]string{"100.64.0.0/10", "198.18.0.0/15", "240.0.0.0/4"}, func(p string) bool {
		return netip.MustParsePrefix(p).Contains(address)
	})
	return address.IsGlobalUnicast() && !address.IsPrivate() && !isInternal
}

// MayBePublic reports whether one of some servers, each a host or host:port, can have a public address. It looks up no
// name.
func MayBePublic(servers ...string) bool {
	return slices.ContainsFunc(servers, func(server string) bool {
		if host, _, err := net.SplitHostPort(server); err == nil {
			server = host
		}
		if address, err := netip.ParseAddr(strings.Trim(server, "[]")); err == nil {
			return isPublic(address)
		}
		return !strings.EqualFold(server, "localhost")
	})
}

// EarlierTLS returns the property with which a connector keeps the TLS mode that was the default for public addresses
// too. applies reports whether a config states no mode, and may have such an address.
func EarlierTLS(property, value string, applies func(connect.Config) bool) connect.EarlierDefault {
	return connect.EarlierDefault{
		Version:  1,
		Property: property,
		Value:    value,
		Applies:  applies,
		Risk:     "a server at a public address is not verified",
	}
}
