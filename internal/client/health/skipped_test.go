package health

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/text/finding"
)

func TestSkippedChecksComeLastWithOneLineForEachRight(t *testing.T) {
	var got []string
	for _, p := range admin.Summarize(slices.Concat(
		spaceCheck.Skipped(fmt.Errorf("broker 1: %w", kerr.ClusterAuthorizationFailed)),
		openTxnCheck.Skipped(errors.New("timeout")),
		minISRCheck.Skipped(nil),
		corruptionCheck.Denied(),
		[]finding.Finding{{Level: finding.Warn, What: "slow"}, {Level: finding.Bad, What: "broken"}},
	)) {
		got = append(got, p.String())
	}
	want := []string{
		"broken",
		"slow",
		"free disk space, corrupt replicas could not be checked: access is denied; " +
			"skipped: this needs Describe on the cluster",
		"open transactions could not be checked: timeout; skipped: run this again, or raise --timeout",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAnUnknownMinISRIsNoFaultButStopsARestart(t *testing.T) {
	s := &admin.Cluster{MinISRErr: kerr.TopicAuthorizationFailed}
	if found := Problems(s); len(found) != 1 || found[0].Kind != finding.Denied || finding.AnyBad(found) {
		t.Errorf("health: %v", found)
	}
	if found := RestartCheck(s, 1); !finding.AnyBad(found) {
		t.Errorf("the restart check: %v", found)
	}
}

func TestAReadOnlyDirectorySkipsOnlyItsOwnCheck(t *testing.T) {
	readOnly := vfs.Inject(vfs.OS(), vfs.Rule{Kind: vfs.OpAny, Mutating: true, Err: syscall.EROFS})
	machine, err := checkMachine(readOnly, t.TempDir())
	if err != nil || len(machine.Problems) == 0 || finding.AnyBad(machine.Problems) {
		t.Fatal(machine, err)
	}
	if p := machine.Problems[0]; !p.IsSkipped() || !strings.Contains(p.What, "read-only file system") {
		t.Error(p)
	}
}
