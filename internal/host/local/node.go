package local

import (
	"context"
	"io"
	"log/slog"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/objstore"
)

// Node describes a running node to the services inside it.
type Node struct {
	Settings   *config.Config
	File       string   // of its properties; "" for none
	Referenced []string // the files that references in its properties have read
	Addr       func(listener string) string
	Log        *slog.Logger
	Running    *node.Node
	Metrics    *metric.Registry
	OpenBucket objstore.Opener // nil in a program without the clients of the clouds

	DefaultHTTP bool // the user has not chosen the address of the HTTP listener
}

// An Embedder runs the services inside a node. The full build's command.Services is an Embedder.
type Embedder interface {
	// Embed sets up the services that a node's properties enable.
	Embed(ctx context.Context, n Node) (Embedded, error)
	// CheckEmbedded finds the faults that Embed would, for a node that does not run.
	CheckEmbedded(n Node) (warnings []string, err error)
}

// Embedded are the services that run inside a node.
type Embedded interface {
	PrintAddresses(w io.Writer)
	PrintWarnings(w io.Writer)
	Close(ctx context.Context) error
}
