package feature

import (
	"net/netip"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
)

// AssumeTag, in a super user's ApiVersions request, changes the principal and the client address of
// the connection. Its value is that of FormatAssume. The response has the tag if it took effect.
const AssumeTag = 10_064

// FormatAssume returns the value of AssumeTag.
func FormatAssume(who model.Principal, host netip.Addr) []byte {
	return []byte(host.Unmap().WithZone("").String() + " " + who.String())
}

// ParseAssume parses the value of AssumeTag.
func ParseAssume(value []byte) (who model.Principal, host string, ok bool) {
	host, name, _ := strings.Cut(string(value), " ")
	_, badHost := netip.ParseAddr(host)
	who, badName := model.ParsePrincipal(name)
	return who, host, badHost == nil && badName == nil
}
