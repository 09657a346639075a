package node

import (
	"context"
	"maps"
	"math"
	"os"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/quota"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/deleteduser"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/tier"
)

// configs returns the config validation and lookup functions for the controller.
func (n *Node) configs() controller.Configs {
	s := n.cfg.Settings
	return controller.Configs{
		CheckTopic:  config.ValidateTopic,
		CheckBroker: func(name, key, value string) error { return config.ValidateBroker(key, value, name == "") },
		CheckGroup:  s.ValidateGroup,
		CheckClient: config.ValidateClient,
		List:        config.ListDefault,

		CheckStore:        tier.CheckLocationSyntax,
		CheckGroupTimings: s.ValidateGroupTimings,
		CheckCompactionLags: func(img *image.Image, old, next map[string]string) error {
			return n.dynamic.settings(s, img).ValidateCompactionLags(old, next)
		},
		CheckTiering: func(img *image.Image, old, next map[string]string) error {
			return n.dynamic.settings(s, img).ValidateTiering(old, next)
		},
		Topic: func(
			img *image.Image, overrides map[string]string, replicas int,
		) []kmsg.CreateTopicsResponseTopicConfig {
			current := n.dynamic.settings(s, img)
			entries := current.TopicEntries(overrides)
			minimum := defaults.MinInsync(replicas, 0, 0)
			var out []kmsg.CreateTopicsResponseTopicConfig
			for _, e := range api.WithTopicMinInsync(entries, current, img, overrides, minimum) {
				c := kmsg.NewCreateTopicsResponseTopicConfig()
				c.Name = e.Name
				c.ReadOnly = e.ReadOnly
				c.Source = e.Source
				c.IsSensitive = e.Sensitive
				if !e.Null {
					c.Value = &e.Given
				}
				out = append(out, c)
			}
			return out
		},
		Inherited: func(img *image.Image, cluster, own map[string]string, replicas int) map[string]string {
			// Not n.dynamic, whose cache is for this node's present configs.
			broker, _ := s.Dynamic(cluster, own) // that broker logs invalid configs
			minimum := defaults.MinInsync(replicas, 0, 0)
			all := map[string]string{}
			for _, e := range api.WithTopicMinInsync(broker.TopicEntries(nil), broker, img, nil, minimum) {
				all[e.Name] = e.Given
			}
			return all
		},
	}
}

// providerSources returns the sources that config providers read for dynamic configs: the same
// environment and files as for the properties file.
func providerSources() config.Sources {
	const maxFile = 4 << 20
	return config.Sources{
		Env:      os.LookupEnv,
		ReadFile: func(name string) ([]byte, error) { return vfs.ReadFile(vfs.OS(), name, maxFile) },
	}
}

// reconfigured applies dynamic broker configs to the components outside package broker: connection
// limits, listener security and the object store.
func (n *Node) reconfigured(s *config.Config) {
	n.reconfigureListeners(s)
	n.useStore(s.Store())
}

func (n *Node) reconfigureListeners(s *config.Config) {
	n.limitsMu.Lock()
	for i, l := range n.limits {
		l.Set(n.connectionLimits(s, i == 1))
	}
	n.limitsMu.Unlock()
	for _, p := range n.ports {
		p.own.Set(listenerLimits(s, p.Name))
	}
	n.security.Reconfigure(s)
}

// followControllerConfigs applies dynamic configs, such as max.connections or a new keystore, to the listeners of a
// dedicated controller until ctx ends. On every other node, the broker follows the metadata and calls reconfigured.
func (n *Node) followControllerConfigs(ctx context.Context) error {
	metadata := n.quorum.Metadata()
	var applied *config.Config
	for {
		img := metadata.Image()
		if s := n.dynamic.settings(n.cfg.Settings, img); s != applied {
			n.reconfigureListeners(s)
			applied = s
		}
		if err := metadata.Wait(ctx, img.Offset()+1); err != nil {
			return err
		}
	}
}

// applied applies a new metadata image to the components outside package broker.
func (n *Node) applied(img *image.Image, d *image.Delta) {
	n.security.Apply(img, d)
	// A cluster adopts the defaults only when its migration is finished. Until then Apache Kafka, which cannot replay
	// the journal, may have to open the segments after kill -9.
	if defaults.Adopted(img) {
		n.tails.SetLimit(n.cfg.Memory.Tails())
	}
	if d == nil || d.Quotas {
		n.quotas.Set(quota.NewLimits(img.Quotas()))
	}
	if d != nil {
		n.queue.Changed(d)
	}
	if d == nil || controller.OutdatesReports(d) {
		n.diskReporter.request()
	}
	if d == nil || len(d.Topics) > 0 || changesStandbys(d) || deleteduser.Changed(d) {
		n.watchers.notify()
	}
	if s := n.store.services.Load(); s != nil {
		s.tier.MetadataChanged()
	}
}

func decompressionLimits(s *config.Config) batch.Limits {
	return batch.Limits{
		Base:       s.Long(config.OttlaDecompressionBaseBytes),
		Ratio:      int64(s.Int(config.OttlaDecompressionMaxRatio)),
		ZstdBuffer: int64(s.Int(config.OttlaDecompressionZstdBufferBytes)),
	}
}

// clientRates returns the time windows over which client rates are measured.
func clientRates(s *config.Config) quota.Config {
	return quota.Config{Windows: int(s.Int(config.QuotaWindowNum)), Size: seconds(s.Int(config.QuotaWindowSizeSeconds))}
}

// replacesIdle exceeds the intervals at which the members of groups send heartbeats.
const replacesIdle = 10 * time.Second

// connectionLimits returns the combined limits of all broker listeners, or of all controller
// listeners, capped at their share of the file descriptors and of the memory.
func (n *Node) connectionLimits(s *config.Config, controller bool) wire.LimitsConfig {
	limits := wire.LimitsConfig{
		MaxConns:       int(s.Int(config.MaxConnections)),
		MaxConnsPerIP:  int(s.Int(config.MaxConnectionsPerIP)),
		PerIPOverrides: s.PerIPOverrides(),
		MaxConnRate:    connectionRate(s.Int(config.MaxConnectionCreationRate)),
		Rate:           clientRates(s),
	}
	share := n.shares.broker
	if controller {
		share = n.shares.controller
	}
	most := n.account.Limit().MaxConnections()
	if share > 0 {
		most = min(most, share)
	}
	if most < limits.MaxConns {
		limits.MaxConns = most
		limits.ReplacesIdle = replacesIdle
	}
	return limits
}

// connectionRate converts max.connection.creation.rate for package wire, where 0 means unlimited.
// As in Kafka, a configured rate of 0 still accepts connections, each with the maximum throttling
// delay.
func connectionRate(rate int32) float64 {
	switch rate {
	case math.MaxInt32:
		return 0
	case 0:
		return math.SmallestNonzeroFloat64
	}
	return float64(rate)
}

// listenerLimits returns the connection limits of a single listener.
func listenerLimits(s *config.Config, listener string) wire.LimitsConfig {
	limits := wire.LimitsConfig{Rate: clientRates(s)}
	if n, ok := s.OfListener(listener, config.MaxConnections); ok {
		limits.MaxConns = int(n)
	}
	if rate, ok := s.OfListener(listener, config.MaxConnectionCreationRate); ok {
		limits.MaxConnRate = connectionRate(rate)
	}
	return limits
}

// dynamicConfig caches the node's properties with the dynamic configs of one image applied. They
// are read often and rarely change.
type dynamicConfig struct {
	mu           sync.Mutex
	cluster, own map[string]string // the dynamic configs from which now was computed
	now          *config.Config
}

func (l *dynamicConfig) settings(s *config.Config, img *image.Image) *config.Config {
	cluster, own := img.BrokerConfigs(s.NodeID())
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.now == nil || !maps.Equal(l.cluster, cluster) || !maps.Equal(l.own, own) {
		l.now, _ = s.Dynamic(cluster, own) // the broker logs invalid configs
		l.cluster = cluster
		l.own = own
	}
	return l.now
}
