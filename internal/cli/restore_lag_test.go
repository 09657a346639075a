package cli_test

import (
	"testing"

	"ottla.dev/ottla"
)

func TestRestoreOfATopicRaisesAMaximumLagBelowTheMinimum(t *testing.T) {
	url := "file://" + t.TempDir()
	s := &testCluster{t: t, nodes: map[int]*ottla.Node{}}
	s.start(1, "ottla.tier.url", url)
	s.run("topic create orders --config min.compaction.lag.ms=12345")
	s.run("config set cluster log.cleaner.max.compaction.lag.ms=5")
	s.run("cluster backup")
	s.want("storage restore "+url+" --topic orders --as back --execute", 0, ".*becomes 12345.*", ".*")
}
