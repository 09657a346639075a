package broker

import (
	"context"
	"log/slog"
	"sync"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/clock"
)

// Features such as replica repair and the trash are types of their own, so that a reader can tell from a type's fields
// what the feature can change. No feature holds a *Broker. This file has the dependencies that several features share,
// and the function that connects them all.

// env is the part of the broker that every feature embeds: its identity, its lifetime, and where to report.
type env struct {
	self   model.NodeID
	ctx    context.Context // canceled by Broker.Close
	tasks  *sync.WaitGroup // the goroutines that Broker.Close waits for
	logger *slog.Logger
	clock  *clock.Clock
	events *events
}

// wireFeatures builds the features, each after the features that it uses. It starts no goroutine.
func (b *Broker) wireFeatures() {
	shared := env{
		self:   b.cfg.NodeID,
		ctx:    b.ctx,
		tasks:  &b.tasks,
		logger: b.cfg.Log,
		clock:  b.cfg.Clock,
		events: &b.events,
	}
	b.tiering = tiering{ctx: b.ctx, image: b.Image}
	b.preparer = &preparer{env: shared, applying: &b.applying, reassess: b.reassess}
}
