package node

import (
	"context"
	"errors"
	"time"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// diskCheckInterval is how often a node checks for stalled and full disks.
	diskCheckInterval = time.Second

	// For the first releaseChecks checks after a log directory has stalled, the node closes the
	// connections that have waited for a response for releaseAfter. Later requests are rejected or go
	// to the new leaders, so the closing ends, and spares the long polls of other clients.
	releaseChecks = 10
	releaseAfter  = 3 * time.Second
)

// errStalledDisk is the reason for closing a connection that waits for a stalled disk.
var errStalledDisk = errors.New("a request is waiting while a log directory is stalled")

// watchDisks keeps a stalled or full disk from holding up the node's other work, until ctx ends.
// The broker hands over the partitions on that disk itself.
func (n *Node) watchDisks(ctx context.Context) error {
	var standIn *standIn
	stalledChecks := make([]int, len(n.logDirs)) // consecutive checks that found each one stalled
	for range retry.Every(diskCheckInterval).Loop(ctx) {
		for i, f := range n.logDirs {
			if f.Stalled() == 0 {
				stalledChecks[i] = 0
			} else if stalledChecks[i] < releaseChecks {
				stalledChecks[i]++
				n.releaseClients()
			}
		}
		if n.broker != nil {
			standIn = n.updateStandIn(ctx, standIn)
		}
		if n.quorum != nil && n.meta.Stalled() > 0 {
			n.resignStalled(ctx)
		}
	}
	if standIn != nil {
		n.stopStandIn(standIn)
	}
	return nil
}

// probeMetadataDir tests the metadata directory when a log directory seems to stall. They may share a
// disk. The hand-over would then be the first metadata write, and wait for a second stall timeout.
func (n *Node) probeMetadataDir() {
	if n.started.Load() {
		n.meta.Probe()
	}
}

// releaseClients disconnects the clients and brokers whose requests may be blocked in the kernel, or
// queued in a coordinator that is. Such a request cannot be canceled or answered, and holds up all
// later ones on its connection. Its sender would find the new leader only after its own timeout.
// A request for the controller is spared: it ends in time, and its sender must learn the result.
func (n *Node) releaseClients() {
	for _, p := range n.ports {
		if !p.controller {
			p.wire.CloseWaiting(releaseAfter, api.Forwarded, errStalledDisk)
		}
	}
}

// resignStalled transfers the quorum leadership, if this node has it. A leader with a stalled disk
// still sends Raft heartbeats, so the other voters would not replace it.
func (n *Node) resignStalled(ctx context.Context) {
	if !n.leads() || len(n.quorum.Status().Voters) < 2 {
		return
	}
	n.log(quorumLogger).Warn("disk stalled; transferring quorum leadership to another controller",
		"log_dir", n.meta.Path())
	ctx, cancel := context.WithTimeout(ctx, resignGrace)
	defer cancel()
	n.quorum.Resign(ctx)
}
