package node

import (
	"context"
	"errors"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// shutdownGrace is how long a shutdown waits for controlled shutdown and requests in flight.
const shutdownGrace = 5 * time.Second

// resignGrace is how long the active controller waits at shutdown for its last changes to commit, and
// then again for another controller to take over.
const resignGrace = time.Second

// Close stops the node: it performs a controlled shutdown, lets requests in flight finish, and
// flushes and closes the logs. After a clean shutdown the next start needs no recovery. ctx limits
// the waiting, but not the closing of files.
func (n *Node) Close(ctx context.Context) error {
	n.once.Do(func() { n.closed = n.close(ctx) })
	return n.closed
}

func (n *Node) close(ctx context.Context) error {
	if n.host == nil {
		n.health.Stop()
	}
	grace, cancel := context.WithTimeout(ctx, shutdownGrace)
	defer cancel()
	giveUp := time.AfterFunc(shutdownGrace, n.shortages.End) // a lasting shortage of descriptors or memory must not block the shutdown
	defer giveUp.Stop()
	if n.auditWriter != nil && n.host == nil { // flush the audit log while its topic still has leaders
		last, done := context.WithTimeout(grace, auditGrace)
		n.auditWriter.Close(last)
		done()
	}
	if n.link != nil && wakeup.IsClosed(n.link.Running()) && n.cfg.Settings.Bool(config.ControlledShutdownEnable) {
		if err := n.link.Leave(grace); err != nil {
			n.log(nodeLogger).Warn("controlled shutdown failed; stopping anyway", "error", err)
		}
	}
	if n.quorum != nil {
		commit, committed := context.WithTimeout(grace, resignGrace)
		n.quorum.Drain(commit)
		committed()
		resign, done := context.WithTimeout(grace, resignGrace)
		n.quorum.Resign(resign)
		done()
	}
	n.closePorts(grace)
	if n.stop != nil {
		n.stop()
	}
	if n.stopBackground != nil {
		n.stopBackground()
	}
	n.runs.Wait()
	if n.started.Load() {
		n.saveForNextRun()
	}
	if n.host == nil {
		n.events.Close()
	}
	errs := n.closeComponents()
	n.http.close()
	return errors.Join(errs...)
}

// closeComponents closes the connections to other nodes, and then the logs. Nothing may run any more.
func (n *Node) closeComponents() (errs []error) {
	if n.active != nil {
		n.active.Close()
	}
	if n.peers != nil {
		n.peers.Close()
	}
	if n.broker != nil {
		n.queue.Close()
		errs = append(errs, n.broker.Close())
	} else {
		for _, f := range n.logDirs {
			errs = append(errs, f.CloseUnused())
		}
	}
	if n.quorum != nil {
		errs = append(errs, n.quorum.Close())
	}
	if n.replica != nil {
		errs = append(errs, n.replica.Close())
	}
	if n.witness != nil {
		errs = append(errs, n.witness.Close())
	}
	if n.remote != nil {
		n.remote.Close()
	}
	if n.meta != nil && n.host == nil && !n.metadataInLogDirs() {
		errs = append(errs, n.meta.Close(0))
	}
	return errs
}

// saveForNextRun writes the files that a running node updates only now and then.
func (n *Node) saveForNextRun() {
	n.markMetadata()
	n.clockWatch.Save()
	n.sampler.Save()
}
