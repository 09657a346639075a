package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/secrettopic"
)

// ReadSecretTopics returns the marks of secret topics. Apache Kafka has none.
func ReadSecretTopics(ctx context.Context, cl *kgo.Client) (secrettopic.Marks, error) {
	marks, err := operation.Call[secrettopic.Marks](ctx, AnyBroker(cl), secrettopic.ListOperation, struct{}{})
	if err != nil && !lacksOperation(err) {
		return marks, fmt.Errorf("cannot list the secret topics: %w", err)
	}
	return marks, nil
}

// lacksOperation reports whether a broker does not serve an operation of Ottla. Some proxies and old brokers do not
// even have the request that carries operations.
func lacksOperation(err error) bool {
	return errors.Is(err, operation.ErrUnsupported) || errclass.Unsupported(err)
}
