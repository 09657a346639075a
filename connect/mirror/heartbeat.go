package mirror

import (
	"context"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/sys/retry"
)

// heartbeatTasks ignores the property enabled: the heartbeats that a flow mirrors are written by the
// flow in the opposite direction, which is usually disabled.
func heartbeatTasks(ctx context.Context, env connect.Env, _ int) ([]map[string]string, error) {
	if interval(env.Config, "emit.heartbeats") == 0 {
		return nil, nil
	}
	f := newFlow(env)
	defer f.close()
	if err := f.createInternalTopic(ctx, target, heartbeatsTopic, "heartbeats.topic.replication.factor"); err != nil {
		return nil, err
	}
	f.report(connect.Progress{})
	return make([]map[string]string, 1), nil
}

func runHeartbeats(ctx context.Context, env connect.Env, task connect.SourceTask) error {
	f := newFlow(env)
	partition := map[string]any{"sourceClusterAlias": f.sourceAlias, "targetClusterAlias": f.targetAlias}
	every := interval(f.Config, "emit.heartbeats")
	if every <= 0 {
		return ctx.Err()
	}
	for range retry.Every(every).Loop(ctx) {
		now := time.Now()
		key, value := encodeHeartbeat(f.sourceAlias, f.targetAlias, now.UnixMilli())
		if err := f.emitInternal(ctx, task, heartbeatsTopic, partition, now, key, value); err != nil {
			return err
		}
	}
	return ctx.Err()
}
