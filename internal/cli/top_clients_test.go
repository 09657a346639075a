package cli

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/activity"
)

func TestTopSharesTheScreenWithClients(t *testing.T) {
	for _, height := range []int{24, 50, 100} {
		v := topView{
			Cluster: make([]topCluster, 1), Brokers: make([]topBroker, 1),
			Topics: make([]topTopic, 50), Groups: make([]topGroup, 50),
			Rejected: make([]topRejection, 50), Clients: make([]topClient, 10), Users: make([]topUser, 10),
		}
		v.fit(height)
		lines := 0
		for _, rows := range []int{1, 1, len(v.Topics), len(v.Groups), len(v.Rejected), len(v.Clients), len(v.Users)} {
			lines += rows + min(rows, 1)*aroundTable
		}
		if lines > height || lines < height-3 || len(v.Rejected) == 0 || height > 24 && len(v.Users) == 0 {
			t.Errorf("%d of %d lines: %d rejections, %d users", lines, height, len(v.Rejected), len(v.Users))
		}
	}
}

func TestTopEscapesClientIDs(t *testing.T) {
	a := &admin.ClientActivity{Counted: []int32{1}}
	a.Clients = []activity.Row{{Client: activity.Client{ID: "a\x1b[2J\nbroker\t9"}}}
	var v topView
	v.addClients(a, time.Time{}, 1)
	var out bytes.Buffer
	err := new(command.Output).Print(&out, []topView{v})
	if err != nil || strings.Contains(out.String(), "\x1b") || strings.Count(out.String(), "\n") != 3 {
		t.Errorf("%v: %q", err, &out)
	}
}
