package statetopic

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/secrettopic"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	markTimeout    = 5 * time.Second
	firstMarkPause = time.Second
	maxMarkPause   = time.Minute
)

// KeepSecret marks a topic that holds passwords (package secrettopic). Call it before the first write. inUse means that
// the topic has records.
//
// The service also runs if the cluster cannot mark the topic. Its brokers may be upgraded or migrated from Apache Kafka
// meanwhile, so the attempts go on until one succeeds or stop is called. client returns the client for an attempt.
func KeepSecret(
	ctx context.Context, client func() *kgo.Client, topic string, inUse bool, log *slog.Logger,
) (stop func()) {
	isSettled := func(ctx context.Context, inUse bool) bool {
		ctx, cancel := context.WithTimeout(ctx, markTimeout)
		defer cancel()
		req := secrettopic.Request{Topic: topic, InUse: inUse}
		isStated, err := operation.Call[bool](ctx, admin.AnyBroker(client()), secrettopic.MarkOperation, req)
		isRejected := errors.Is(err, kerr.InvalidRequest)
		if isRejected {
			orDiscard(log).Warn("cannot mark the topic as secret, so an ACL for all topics shows its passwords; run "+
				"`ottla config set topic "+topic+" "+secrettopic.Key+"=true`", "topic", topic, "error", err)
		}
		return isStated || isRejected
	}
	if isSettled(ctx, inUse) {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan struct{})
	go func() {
		defer close(done)
		policy := retry.Policy{First: firstMarkPause, Max: maxMarkPause, PauseFirst: true}
		policy.Until(ctx, func() bool { return isSettled(ctx, true) })
	}()
	return func() {
		cancel()
		<-done
	}
}
