package health

import (
	"context"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/condition"
)

func TestNodesWithoutAReportAreJudgedByWhatTheyDoReport(t *testing.T) {
	const mib = 1 << 20
	dir := func(usable int64, code int16) admin.NodeState {
		return admin.NodeState{Dirs: []kmsg.DescribeLogDirsResponseDir{
			{Dir: "/d", TotalBytes: 2000 * mib, UsableBytes: usable, ErrorCode: code},
		}}
	}
	const full = "bad broker 0: log directory /d is full, and rejects writes"
	for name, c := range map[string]struct {
		node    admin.NodeState
		reserve int64
		want    string
	}{
		"Kafka with space":           {node: dir(60*mib, 0)},
		"Kafka without space":        {node: dir(4096, 0), want: full},
		"Kafka before sizes":         {node: dir(-1, 0)},
		"older Ottla in its reserve": {node: dir(64*mib, 0), reserve: 64 * mib, want: full},
		"an offline directory": {
			node: dir(-1, kerr.KafkaStorageError.Code),
			want: "bad broker 0: log directory /d is offline: " + kerr.KafkaStorageError.Error(),
		},
		"no permission": {
			node: admin.NodeState{Err: kerr.ClusterAuthorizationFailed},
			want: "warn the disks and writes of the nodes could not be checked: access is denied",
		},
		"unfenced since it was asked": {node: admin.NodeState{Fenced: true, Err: context.DeadlineExceeded}},
		"stale metadata": {
			node: admin.NodeState{Report: &condition.Report{MetadataOffset: 7}, StaleAt: 9},
			want: "bad broker 0 has stopped applying metadata at offset 7 of 9, so it misses changes of leaders",
		},
	} {
		s := &admin.Cluster{
			Brokers: []admin.Broker{{State: "live", Reserve: c.reserve}},
			Nodes:   []admin.NodeState{c.node},
		}
		got := ""
		for _, p := range Problems(s) {
			got += fmt.Sprintf("%s %s", p.Level, p.What)
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
