package acl

import (
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
)

// Host is the address that a request comes from. The zero Host matches only bindings for all hosts.
type Host struct {
	addr netip.Addr
	text string
}

// ParseHost parses an IP address. Any other text becomes a Host that matches only that text.
//
// Bindings are compared with the address as Java formats it, which for IPv6 is eight groups without
// leading zeros or "::". A binding for ::1 therefore never matches, but one for 0:0:0:0:0:0:0:1
// does.
func ParseHost(text string) Host {
	a, err := netip.ParseAddr(text)
	if err != nil {
		return Host{text: text}
	}
	a = a.Unmap()
	if a.Is4() {
		return Host{addr: a, text: a.String()}
	}
	b := a.As16()
	out := make([]byte, 0, 39)
	for i := 0; i < len(b); i += 2 {
		if i > 0 {
			out = append(out, ':')
		}
		out = strconv.AppendUint(out, uint64(b[i])<<8|uint64(b[i+1]), 16)
	}
	if zone := a.Zone(); zone != "" {
		out = append(append(out, '%'), zone...)
	}
	return Host{addr: a.WithZone(""), text: string(out)}
}

// String returns the address in the form that bindings use.
func (h Host) String() string { return h.text }

// Addr returns the IP address, or the zero Addr if the Host has none.
func (h Host) Addr() netip.Addr { return h.addr }

// ErrRange is returned for a host that contains a slash but is not a valid CIDR range.
var ErrRange = errors.New("invalid CIDR range")

// ParseRange parses a CIDR range by the rules of Kafka 4.4: host bits need not be zero, and IPv4
// octets may have leading zeros.
func ParseRange(text string) (netip.Prefix, error) {
	address, bits, _ := strings.Cut(text, "/")
	var a netip.Addr
	var n int
	var err error
	if strings.Contains(text, ":") {
		a, err = netip.ParseAddr(unbracket(address))
		if err == nil && (!a.Is6() || a.Is4In6() || a.Zone() != "") {
			err = errors.New("not an IPv6 address")
		}
		if err == nil {
			n, err = strconv.Atoi(bits)
		}
	} else {
		a, n, err = parseRange4(address, bits)
	}
	if err == nil && (n < 0 || n > a.BitLen()) {
		err = fmt.Errorf("prefix length %d is not between 0 and %d", n, a.BitLen())
	}
	if err != nil {
		return netip.Prefix{}, fmt.Errorf("%w: %q: %w", ErrRange, text, err)
	}
	return netip.PrefixFrom(a, n).Masked(), nil
}

func unbracket(s string) string {
	if strings.HasPrefix(s, "[") && strings.HasSuffix(s, "]") {
		return s[1 : len(s)-1]
	}
	return s
}

func parseRange4(address, bits string) (netip.Addr, int, error) {
	parts := strings.Split(address, ".")
	if len(parts) != 4 {
		return netip.Addr{}, 0, errors.New("expected four octets")
	}
	var b [4]byte
	for i, p := range parts {
		n, err := decimal(p, 3)
		if err == nil && n > 255 {
			err = fmt.Errorf("octet %d is greater than 255", n)
		}
		if err != nil {
			return netip.Addr{}, 0, err
		}
		b[i] = byte(n)
	}
	n, err := decimal(bits, 2)
	return netip.AddrFrom4(b), n, err
}

// decimal parses a decimal number of 1 to most digits.
func decimal(s string, most int) (int, error) {
	if s == "" || len(s) > most || strings.Trim(s, "0123456789") != "" {
		return 0, fmt.Errorf("%q is not a number of 1 to %d digits", s, most)
	}
	return strconv.Atoi(s)
}

// SampleHost returns a host to which a binding with the given Host applies.
func SampleHost(text string) Host {
	if hosts, err := ParseRange(text); err == nil {
		return ParseHost(hosts.Addr().String())
	}
	return ParseHost(text)
}
