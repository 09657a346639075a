package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/node/forming"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Open starts a node and returns when it serves clients. ctx applies only to the startup. After an
// error, nothing is left running, listening or locked.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	for {
		n, err := open(ctx, cfg)
		switch {
		case errors.Is(err, quorum.ErrLossAccepted): // Rejoin needs the log directories closed
			if _, err := quorum.Rejoin(cmp.Or(cfg.FS, vfs.OS()), cfg.Settings, time.Now(), true); err != nil {
				return nil, fmt.Errorf("setting aside the metadata whose loss was accepted: %w", err)
			}
		case !errors.Is(err, forming.ErrDirChanged):
			return n, err
		}
	}
}

func open(ctx context.Context, cfg Config) (*Node, error) {
	n := newNode(cfg)
	defer context.AfterFunc(ctx, n.shortages.End)()
	for _, step := range n.steps() {
		if err := step(ctx); err != nil {
			if login := n.logins.Failure(); login != nil { // the step has only seen a timeout
				err = fmt.Errorf("%w; %w", err, login)
			}
			n.Close(context.WithoutCancel(ctx))
			return nil, err
		}
	}
	n.started.Store(true)
	n.startHealth()
	n.logins.Started()
	run, cancel := context.WithCancel(context.Background())
	stop := n.stop
	n.stop = func() {
		cancel()
		stop()
	}
	n.run(run, "log directory maintenance", n.upkeep)
	n.run(run, "disk monitor", n.watchDisks)
	n.run(run, "clock monitor", n.clockWatch.Run)
	if n.broker == nil && n.quorum != nil {
		n.run(run, "dynamic configs", n.followControllerConfigs)
		n.run(run, "revocation", func(ctx context.Context) error {
			return n.security.Follow(ctx, n.metadata())
		})
	}
	return n, nil
}

// steps returns the startup steps for the node's process.roles.
func (n *Node) steps() []func(context.Context) error {
	s := n.cfg.Settings
	steps := []func(context.Context) error{
		n.checkOpenings,   // fails early on a file that looks secure, and is not
		n.checkRestore,    // an incomplete restore must not start
		n.findMetadata,    // locates the metadata log
		n.newGuard,        // notes the identity of its directory
		n.findMigration,   // fails early on the directory of an Apache Kafka voter
		n.loadSecurity,    // fails early on a wrong password or certificate
		n.checkOwnStore,   // fails early on a malformed URL
		n.openAuditTopic,  // before any request can be audited
		n.bind,            // fails early on a port in use, the most common error
		n.monitorLogins,   // before the first connection to another node
		n.findCluster,     // determines the cluster ID
		n.findControllers, // forms or finds the quorum
		n.checkMetadata,   // fails if the metadata log is missing or outdated
		n.checkOnlyVoter,  // the last step that leaves the directories unchanged
		n.openLogDirs,     // locks the directories and checks their identities
		n.openEvents,      // before recovery, which may crash
		n.resumeClock,     // before anything can expire
	}
	if s.IsController() {
		steps = append(steps,
			n.dropBrokerMetadata, // if the node was only a broker
			n.startController,    // opens the metadata log
			n.recordMembership,   // outside the log directories
			n.checkStoredACLs)    // in that log
	} else {
		steps = append(steps, n.startReplica) // opens a copy of the metadata log
	}
	if s.IsBroker() {
		steps = append(steps,
			n.checkFirstBroker, // a new cluster must not take the place of a lost one
			n.startBroker,      // registers, replays the metadata and opens the partitions
			n.checkStoredACLs,  // in the cluster's current metadata
			n.unfence)          // waits until the controller has unfenced the broker, also in combined mode
	}
	return append(steps, n.serve) // serves clients
}

func (n *Node) startController(ctx context.Context) error {
	if n.migration != nil {
		return n.startMigration(ctx)
	}
	return n.startQuorum(ctx)
}

// await waits for a startup step. Every few seconds it logs what it is waiting for and, on a
// controller, whether there is an active controller.
func (n *Node) await(ctx context.Context, done <-chan struct{}, what string) error {
	tick := time.NewTicker(waitLogInterval)
	defer tick.Stop()
	for {
		select {
		case <-done:
			return nil
		case err := <-n.failed:
			return err
		case <-ctx.Done():
			return fmt.Errorf("waiting for %s: %w", what, ctx.Err())
		case <-tick.C:
			log := n.log(nodeLogger)
			if err := n.logins.Failure(); err != nil {
				log.Warn("waiting for "+what, "error", err)
			} else if n.quorum == nil {
				log.Info("waiting for " + what)
			} else if s := n.quorum.Status(); s.Leader != model.NoNode {
				log.Info("waiting for "+what, "active_controller", s.Leader)
			} else {
				log.Warn("waiting for "+what+": no active controller; a majority of the controllers must be running, "+
					"and must accept each other's connections", "controllers", members(s.Voters))
			}
		}
	}
}

// waitLogInterval is the time between two log lines of await.
const waitLogInterval = 5 * time.Second

// members formats a list of controllers for a log line.
func members(voters []quorum.Voter) string {
	var out []string
	for _, v := range voters {
		out = append(out, fmt.Sprintf("%d at %s", v.ID, v.Address()))
	}
	return strings.Join(out, ", ")
}
