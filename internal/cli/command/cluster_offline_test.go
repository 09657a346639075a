package command

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/admin"
)

// Kafka's message for LEADER_NOT_AVAILABLE mentions only a leader election, but the partition may
// also be offline until a complete replica returns.
func TestTheErrorOfAnOfflinePartitionNamesDoctor(t *testing.T) {
	err := admin.TopicError("t", &kadm.ShardErrors{
		Name: "ListOffsets",
		Errs: []kadm.ShardError{{Err: kerr.LeaderNotAvailable}},
	})
	if !errors.Is(err, kerr.LeaderNotAvailable) || !strings.Contains(err.Error(), "`ottla doctor`") {
		t.Errorf("the error is %q", err)
	}
}
