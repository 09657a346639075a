package node

import (
	"ottla.dev/ottla/internal/coord/group"
	"ottla.dev/ottla/internal/coord/streamsgroup"
	"ottla.dev/ottla/internal/kafka/config"
)

// streamsGroups returns the group coordinator's part of streams groups.
func (n *Node) streamsGroups() group.Kind {
	return &streamsgroup.Kind{
		MaxSize: int(n.cfg.Settings.Int(config.GroupStreamsMaxSize)),
		Settings: func(configs map[string]string) config.StreamsGroup {
			return n.broker.Settings().Group(configs).Streams
		},
	}
}
