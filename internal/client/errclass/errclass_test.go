package errclass

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
)

func TestClasses(t *testing.T) {
	classes := map[string]func(error) bool{
		"Retriable": Retriable, "RetriableFetch": RetriableFetch, "RetriableTransaction": RetriableTransaction,
		"Transient": Transient, "Disconnected": Disconnected, "Superseded": Superseded, "Fenced": Fenced,
		"Abortable": Abortable, "LostMembership": LostMembership, "Rejoinable": Rejoinable, "Denied": Denied,
		"Forbidden": Forbidden, "Permanent": Permanent, "Unsupported": Unsupported,
		"BrokerDown": BrokerDown, "Unlisted": Unlisted, "Unreachable": Unreachable,
	}
	refused := os.NewSyscallError("connect", syscall.ECONNREFUSED)
	for _, c := range []struct {
		err error
		in  string
	}{
		{kerr.NotCoordinator, "Retriable RetriableFetch RetriableTransaction Transient Rejoinable"},
		{kerr.UnknownTopicOrPartition, "Retriable RetriableFetch RetriableTransaction Rejoinable"},
		{kerr.CorruptMessage, "Retriable RetriableTransaction Rejoinable"},
		{kerr.ConcurrentTransactions, "RetriableTransaction Fenced"},
		{kerr.ProducerFenced, "Superseded Fenced Abortable"},
		{kerr.OutOfOrderSequenceNumber, "Abortable"},
		{kerr.IllegalGeneration, "LostMembership Rejoinable"},
		{kerr.GroupAuthorizationFailed, "Denied Forbidden Permanent"},
		{kerr.PolicyViolation, "Forbidden Permanent"},
		{kerr.SaslAuthenticationFailed, "Permanent"},
		{kerr.InvalidReplicationFactor, ""},
		{kerr.UnsupportedVersion, "Unsupported"},
		{io.ErrUnexpectedEOF, "Disconnected BrokerDown Unreachable Rejoinable"},
		{&DownError{&net.OpError{Op: "dial", Err: refused}}, "Disconnected BrokerDown Unreachable Rejoinable"},
		{errors.New("unknown broker"), "Unlisted Unreachable Rejoinable"},
		{&net.OpError{Op: "dial", Err: refused}, "Disconnected Unreachable Rejoinable"},
		{&net.OpError{Op: "dial", Err: &net.DNSError{IsNotFound: true}}, "Rejoinable"},
		{context.DeadlineExceeded, "Rejoinable"},
		{errors.New("broker is too old"), "Unsupported Rejoinable"},
	} {
		for name, contains := range classes {
			want := slices.Contains(strings.Fields(c.in), name)
			if contains(c.err) != want || contains(fmt.Errorf("wrapped: %w", c.err)) != want {
				t.Errorf("%s(%v) is not %v", name, c.err, want)
			}
		}
	}
	for name, contains := range classes {
		if contains(nil) {
			t.Errorf("%s(nil) is true", name)
		}
	}
}
