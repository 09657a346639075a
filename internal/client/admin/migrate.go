package admin

import (
	"context"
	"errors"

	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/metadata/operation"
)

// BrokerPrograms asks each of the brokers whether it is Apache Kafka or Ottla.
func (c *Client) BrokerPrograms(ctx context.Context, ids []int32) map[int32]migrate.Program {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	found := inParallel(ids, func(id int32) migrate.Program { return c.brokerProgram(ctx, id) })
	programs := make(map[int32]migrate.Program, len(ids))
	for i, id := range ids {
		programs[id] = found[i]
	}
	return programs
}

// brokerProgram calls an operation that does not exist. Ottla responds with an error, and Kafka
// ignores it.
func (c *Client) brokerProgram(ctx context.Context, id int32) migrate.Program {
	_, err := operation.Call[struct{}](ctx, c.cl.Broker(int(id)), "identify", struct{}{})
	if _, responded := errors.AsType[*operation.Error](err); responded {
		return migrate.Ottla
	}
	if errors.Is(err, operation.ErrUnsupported) {
		return migrate.Kafka
	}
	return migrate.Silent
}

// ClusterID returns the ID of the cluster.
func (c *Client) ClusterID(ctx context.Context) (string, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	meta, err := c.adm.BrokerMetadata(ctx)
	return meta.Cluster, err
}
