package node

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/broker/queue"
	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/coord/group"
	"ottla.dev/ottla/internal/coord/share"
	"ottla.dev/ottla/internal/coord/sharegroup"
	"ottla.dev/ottla/internal/kafka/config"
)

// shareGroups returns the group coordinator's part of share groups.
func (n *Node) shareGroups() group.Kind {
	s := n.cfg.Settings
	return &sharegroup.Kind{
		MaxSize:       int(s.Int(config.GroupShareMaxSize)),
		Assignor:      assignors(s.List(config.GroupShareAssignors))[0],
		RetryInterval: millis(s.Int(config.GroupShareInitializeRetryIntervalMs)),
		Settings: func(configs map[string]string) config.GroupTimings {
			return n.broker.Settings().Group(configs).Share.GroupTimings
		},
	}
}

// shareStates returns the constructor of the share coordinator's state machine (__share_group_state).
func (n *Node) shareStates() func() coord.Machine {
	s := n.cfg.Settings
	cfg := share.Config{
		UpdatesPerSnapshot: int(s.Int(config.ShareCoordinatorSnapshotUpdateRecordsPerSnapshot)),
		ColdInterval:       millis(s.Int(config.ShareCoordinatorColdPartitionSnapshotIntervalMs)),
		PruneInterval:      millis(s.Int(config.ShareCoordinatorStateTopicPruneIntervalMs)),
	}
	return func() coord.Machine { return share.New(cfg) }
}

// newQueue returns the broker's part of share groups.
func (n *Node) newQueue() *queue.Service {
	return queue.New(queue.Config{
		Broker:       n.broker,
		Codecs:       n.codecs,
		SessionBytes: n.cfg.Memory.Sessions(),
		Metrics:      n.metrics,
		Log:          n.log(brokerLogger),
		CreateTopic: func(ctx context.Context, t kmsg.CreateTopicsRequestTopic) error {
			return api.EnsureTopic(ctx, n.link, n.Image(), n.cfg.Settings, t)
		},
	})
}
