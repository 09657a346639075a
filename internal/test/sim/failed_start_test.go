package sim

import (
	"path"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A start ends before the broker has registered if the node is stopped while it waits for the controllers, or if its
// metadata conflicts with theirs.
func TestAFailedStartKeepsAReplicaEligibleAndItsHighWatermark(t *testing.T) {
	runScenario(t, nil, func(s *scenario) {
		eligible := s.replicas[1]
		highWatermarks := func() (all string) {
			for dir := range strings.SplitSeq(s.props["log.dirs"], ",") {
				text, _ := vfs.ReadFile(eligible.disk, path.Join(dir, format.HighWatermarkName), 1<<20)
				all += string(text)
			}
			return all
		}
		s.stopAll()
		s.hosts[0].stop()
		before := highWatermarks()
		if eligible.open(time.Second) {
			s.t.Fatal("the broker has started without a controller")
		}
		after := highWatermarks()
		s.hosts[0].open(startLimit)
		eligible.open(startLimit)
		s.awaitISROf(1)
		s.startAll()
		s.intact()
		if after != before {
			s.t.Errorf("the checkpoint of the high watermarks was %q, and is %q", before, after)
		}
	})
}
