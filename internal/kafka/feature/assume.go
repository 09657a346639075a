package feature

import (
	"net/netip"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
)

// FormatAssume returns the value of ottlatag.Assume.
func FormatAssume(who model.Principal, host netip.Addr) []byte {
	return []byte(host.Unmap().WithZone("").String() + " " + who.String())
}

// ParseAssume parses the value of ottlatag.Assume.
func ParseAssume(value []byte) (who model.Principal, host string, ok bool) {
	host, name, _ := strings.Cut(string(value), " ")
	_, badHost := netip.ParseAddr(host)
	who, badName := model.ParsePrincipal(name)
	return who, host, badHost == nil && badName == nil
}
