package released_test

import (
	"archive/tar"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

// tier1Commit wrote the test data. It precedes 0.3.0, the first release with these formats.
const tier1Commit = "4cf7c33"

// tierProperties add tiered storage and backups to format1Properties. storeAt names the store.
const tierProperties = `remote.log.storage.system.enable=true
remote.log.manager.task.interval.ms=50
log.retention.check.interval.ms=100
log.initial.task.delay.ms=0
ottla.backup.key=` + password + `-of-the-released-test-data
`

// tierCommands create the metadata of the test data. Each record of tiered fills a segment.
const tierCommands = `topic create tiered --config remote.storage.enable=true --config local.retention.bytes=1 ` +
	`--config internal.segment.bytes=150 --config retention.ms=-1 --config file.delete.delay.ms=0
topic create plain --config retention.ms=-1
topic create removed --config retention.ms=-1
user create alice --mechanism SCRAM-SHA-256`

// TestRegenerateTier1 has the program of tier1Commit write the data that the tests in tier_test.go read:
//
//	go test ./internal/test/released -run TestRegenerateTier1 -regenerate
func TestRegenerateTier1(t *testing.T) {
	onlyToRegenerate(t)
	n := newOldNode(t, testbed.OttlaAt(t, tier1Commit), tierProperties)
	properties := filepath.Join(n.dir, "server.properties")
	portable := string(readFile(t, properties))
	storeAt(t, n.dir)
	c := n.start()
	for _, line := range strings.Split(tierCommands, "\n") {
		n.run(line)
	}
	c.produceNumbers("tiered", 0, tieredRecords)
	c.produceNumbers("plain", 0, plainRecords/2)
	c.produceNumbers("removed", 0, plainRecords)
	c.commit("readers", "", -1, "plain", committedOffset)
	c.commit("readers", "", -1, "removed", committedOffset)
	wait.For(t, "local segments to be deleted", func() error {
		if local := c.offsetAt("tiered", tiertest.EarliestLocal); local < tieredRecords-1 {
			return fmt.Errorf("the local log still starts at offset %d", local)
		}
		return nil
	})
	n.run("cluster backup")
	c.produceNumbers("plain", plainRecords/2, plainRecords)
	n.run("topic delete removed --yes")
	n.run("cluster backup") // an increment
	n.stop(syscall.SIGTERM)

	writeFile(t, properties, portable)
	writeArchive(t, tier1Archive, func(archive *tar.Writer) { n.addTo(archive, "node") })
}
