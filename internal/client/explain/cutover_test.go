package explain_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/kafka/connecttopic"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

func TestTheGroupOfAnEndedCutoverIsNoProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 1, nil)
		c.CreateTopic("t", 1, nil)
		client := c.Client()
		records := []*kgo.Record{{Topic: "t"}, {Topic: "t"}}
		if err := client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
			t.Fatal(err)
		}
		a := admin.New(client, admin.Options{})
		groups := map[string]string{"connect-ended": connecttopic.CutoverMark + "s", "connect-idle": ""}
		for group, metadata := range groups {
			var offsets kadm.Offsets
			offsets.Add(kadm.Offset{Topic: "t", At: 1, LeaderEpoch: -1, Metadata: metadata})
			wait.For(t, "a commit", func() error { return a.Kadm().CommitAllOffsets(t.Context(), group, offsets) })
		}
		s, err := a.InspectCluster(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		found, err := health.Diagnose(t.Context(), a, s, time.Second)
		text := fmt.Sprint(found)
		namesIdle := strings.Contains(text, "connect-idle has no members")
		if err != nil || !namesIdle || strings.Contains(text, "connect-ended") {
			t.Errorf("doctor finds %s, %v", text, err)
		}
	})
}
