package link

import (
	"context"
	"net"
	"syscall"
	"testing"
)

func TestConclusionsOfASurvey(t *testing.T) {
	var silent voterState
	out := voterState{outOfQuorum: true}
	active := voterState{active: true, committed: 7}
	for name, c := range map[string]struct {
		voters  []voterState
		brokers []brokerView
		want    conclusion
	}{
		"no voter is known":       {nil, nil, maybeCutOff},
		"a silent majority":       {[]voterState{out, silent, silent}, []brokerView{seesUnfenced}, maybeCutOff},
		"a silent minority":       {[]voterState{out, out, silent}, []brokerView{seesUnfenced}, nothingMissed},
		"half is no majority":     {[]voterState{out, silent}, nil, nothingMissed},
		"a broker is silent":      {[]voterState{out}, []brokerView{seesUnfenced, noView}, quorumDown},
		"a broker knows more":     {[]voterState{out}, []brokerView{noView, seesFenced}, maybeCutOff},
		"the controller responds": {[]voterState{silent, silent, active}, []brokerView{noView}, controllerActive},
	} {
		if got := (probeResult{c.voters, c.brokers}).conclusion(); got != c.want {
			t.Errorf("%s: conclusion %d, want %d", name, got, c.want)
		}
	}
}

func TestOnlyARefusalOrAMissingNameShowsAStoppedVoter(t *testing.T) {
	for cause, want := range map[error]bool{
		syscall.ECONNREFUSED:            true,
		&net.DNSError{IsNotFound: true}: true,
		&net.DNSError{IsTimeout: true}:  false,
		syscall.EHOSTUNREACH:            false,
		context.DeadlineExceeded:        false,
	} {
		c := Cluster{DialVoter: func(context.Context, string, string) (net.Conn, error) {
			return nil, &net.OpError{Op: "dial", Err: cause}
		}}
		if got := c.askVoter(t.Context(), "voter:9093").outOfQuorum; got != want {
			t.Errorf("%#v: stopped is %t", cause, got)
		}
	}
}
