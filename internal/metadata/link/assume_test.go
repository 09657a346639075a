package link

import (
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
)

// A broker of an earlier release ignores the tag, so the connection would keep the node's rights.
func TestAssumeFailsIfTheBrokerIgnoresIt(t *testing.T) {
	ours, theirs := net.Pipe()
	defer theirs.Close()
	go func() {
		_, _ = theirs.Read(make([]byte, 1024))
		body := (&kmsg.ApiVersionsResponse{Version: 3}).AppendTo([]byte{0, 0, 0, 1})
		_, _ = theirs.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
	}()
	dial := Assume(
		func(context.Context, string, string) (net.Conn, error) { return ours, nil },
		model.Anonymous(),
		netip.IPv6Loopback(),
	)
	if _, err := dial(t.Context(), "tcp", "broker"); err == nil || !strings.Contains(err.Error(), "upgrade all nodes") {
		t.Errorf("got %v", err)
	}
}
