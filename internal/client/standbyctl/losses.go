package standbyctl

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// LossError means that a promotion is refused, because topics would keep their records for less time.
type LossError struct{ standbyop.Effects }

func (e *LossError) Error() string { return e.Refusal() }

// RightsError means that a promotion is refused, because clients would have rights that the source denies.
type RightsError struct{ standbyop.Effects }

func (e *RightsError) Error() string { return e.RightsRefusal() }

// keepRetention gives mirrors the source's values of the configs that would cause some losses.
func (c *Cluster) keepRetention(ctx context.Context, losses []standbyop.Loss) error {
	byTopic := map[string][]kadm.AlterConfig{}
	for _, l := range losses {
		byTopic[l.Topic] = append(byTopic[l.Topic], kadm.AlterConfig{Name: l.Config, Value: &l.Before})
	}
	for topic, configs := range byTopic {
		of := admin.TopicResource(topic)
		_, err := request(ctx, c, 0, func(ctx context.Context) (struct{}, error) {
			return struct{}{}, admin.AlterConfigsOf(ctx, admin.Once(c.client), admin.AlterOptions{}, of, configs...)
		})
		if err != nil {
			return fmt.Errorf("cannot keep the source's retention: %w", admin.TopicError(topic, err))
		}
	}
	return nil
}

// avoidLosses carries out Pair.KeepRetention, or refuses a plan with losses before any writes are stopped.
func (r *promotion) avoidLosses(ctx context.Context, result *Promotion, execute bool) error {
	if !r.KeepRetention {
		if r.req.Refuses(result.Effects) {
			return &LossError{result.Effects}
		}
		return nil
	}
	result.Kept = result.Losses
	result.Losses = nil
	if !execute {
		return nil
	}
	return r.Standby.keepRetention(ctx, result.Kept)
}
