package cli_test

import (
	"testing"

	"ottla.dev/ottla"
)

func TestClusterBackup(t *testing.T) {
	s := &testCluster{t: t, nodes: map[int]*ottla.Node{}}
	s.start(1)
	s.want("cluster backup", 1, "", "ottla: backups require ottla.tier.url .*")
	s.stop(1)

	s.start(1, "ottla.tier.url", "file://"+t.TempDir())
	s.want("cluster backup --list", 0, "", "the cluster has no restore points\n")
	s.run("topic create orders --partitions 3")
	s.run("topic create scratch --config ottla.backup.enable=false")
	const row = `-[0-9a-f]{8}\t[^\t]+\t2\t4\t[^\n]*\tnone\n`
	s.want("cluster backup", 0, "000001"+row, ".*lacks the records of 1 topic with ottla.backup.enable=false\n")
	s.want("cluster backup -o json", 0, `.*"id": ?"000002-.*"new_bytes": ?0.*`, ".*")
	s.want("cluster backup --list", 0, "000002"+row+"000001"+row, "")
}
