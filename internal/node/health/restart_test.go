package health

import (
	"context"
	"net"
	"syscall"
	"testing"

	"ottla.dev/ottla/internal/kafka/condition"
)

func TestABrokerThatIsOutOfSyncPassesOnlyIfNoOtherDoes(t *testing.T) {
	outOfSync := func(id int32) peerReport { return peerReport{Report: condition.Report{Node: id, OutOfSync: true}} }
	starting := peerReport{Report: condition.Report{Node: 1, NotReady: true}}
	down := peerReport{err: &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}}
	deleted := peerReport{err: &net.OpError{Op: "dial", Err: &net.DNSError{IsNotFound: true}}}
	silent := peerReport{err: context.DeadlineExceeded}
	for name, c := range map[string]struct {
		peers []peerReport
		want  bool
	}{
		"it is the only broker":          {nil, true},
		"another is in sync":             {[]peerReport{down, {Report: condition.Report{Node: 3}}}, false},
		"another sends an empty report":  {[]peerReport{outOfSync(3), {}}, false},
		"a lower ID passes instead":      {[]peerReport{outOfSync(1), outOfSync(3)}, false},
		"it has the lowest ID that runs": {[]peerReport{starting, outOfSync(3)}, true},
		"one is down":                    {[]peerReport{down, silent}, true},
		"one has no address":             {[]peerReport{deleted, silent}, true},
		"it is cut off":                  {[]peerReport{silent, silent}, false},
	} {
		if got := isLastBroker(2, c.peers); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
