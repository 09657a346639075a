package mirror

import (
	"context"
	"errors"
	"testing"

	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/ottlatest"
)

func TestAStopDuringTheStartDoesNotBlameTheAddress(t *testing.T) {
	side := &cluster{addr: ottlatest.NewCluster(t).Bootstrap()[0]}
	env := connecttest.Env(t, checkpointProperties(), (&rig{a: side, b: side}).config("Checkpoint"))
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if _, err := checkpointTasks(ctx, env, 1); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the cancellation", err)
	}
}
