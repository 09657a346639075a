package node

import (
	"context"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/node/migrator"
)

// A guestNode is the controller of a node that is being migrated from Apache Kafka. It is a second Node inside the
// process, so that the migrator can close it and build another for the next stage while the broker, in the host Node,
// keeps serving.
//
// While Kafka leads the quorum, the guest runs a quorum.Witness: a voter that replicates and votes in Kafka's Raft
// protocol, but never stands for election. In Ottla's quorum the guest is an ordinary controller. Between the two it
// takes part in neither quorum, and its listeners stay open so that the other voters can query it.
type guestNode struct{ *Node }

// openGuest starts the controller for a stage of the migration.
func (n *Node) openGuest(ctx context.Context, stage migrate.Stage, rand *mathrand.Rand) (*migrator.Guest, error) {
	guest := n.newGuest(split(rand))
	steps := []func(context.Context) error{guest.bind}
	switch {
	case stage == migrate.Following:
		steps = append(steps, guest.startWitness, guest.serveWitness)
	case stage.Sealed():
		// A sealed voter is in neither quorum, but must respond to the other voters' queries.
		steps = append(steps, guest.serveWitness)
	default:
		steps = append(steps,
			guest.newGuard, guest.findControllers, guest.checkMetadata, guest.startQuorum, guest.startDiskMonitor)
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return nil, errors.Join(err, guest.Close(context.WithoutCancel(ctx)))
		}
	}
	return &migrator.Guest{
		Quorum: guest.quorum, Witness: guest.witness, KafkaVoters: guest.kafkaVoters, Failed: guest.failed,
		Close: guest.leaveStage,
	}, nil
}

// leaveStage closes a guest, and records how far its metadata log has come.
func (g *guestNode) leaveStage() error {
	err := g.Close(context.Background())
	if g.quorum != nil {
		g.markMetadata()
	}
	return err
}

// newGuest returns a Node that shares the host's identity, directories, limits and credentials.
func (n *Node) newGuest(rand *mathrand.Rand) *guestNode {
	return &guestNode{&Node{
		host:        n,
		cfg:         n.cfg,
		rand:        rand,
		metrics:     n.metrics.NewPart("guest"),
		codecs:      n.codecs,
		clock:       n.clock,
		events:      n.events,
		clusterID:   n.clusterID,
		metaDir:     n.metaDir,
		earlierRuns: n.earlierRuns,
		shares:      n.shares,
		ballast:     n.ballast,
		meta:        n.meta,
		budget:      n.budget,
		limits:      n.limits,
		security:    n.security,
		files:       n.files,
		loggers:     n.loggers,
		auditWriter: n.auditWriter,
		failed:      make(chan error, cap(n.failed)),
	}}
}

// startWitness makes a guest a voter in Kafka's quorum.
func (g *guestNode) startWitness(context.Context) (err error) {
	s := g.cfg.Settings
	g.witness, err = quorum.OpenWitness(quorum.ReplicaConfig{
		FS:            g.ballast.ForMetadata(g.meta),
		Dir:           g.meta.Path(),
		SnapshotBytes: s.Long(config.MetadataLogMaxRecordBytesBetweenSnapshots),
		SegmentBytes:  s.Int(config.MetadataLogSegmentBytes),
		Codecs:        g.codecs,
		Metrics:       g.metrics,
		Log:           g.log(quorumLogger),
	}, func(w *quorum.Witness) quorum.Upstream {
		cfg := g.remoteConfig()
		cfg.Voter = w
		for _, v := range w.Voters() { // controller.quorum.bootstrap.servers need not list them all
			if !slices.Contains(cfg.Servers, v.Address()) {
				cfg.Servers = append(cfg.Servers, v.Address())
			}
		}
		g.remote = link.NewRemote(cfg)
		return g.remote
	})
	if err != nil {
		return fmt.Errorf("joining Apache Kafka's quorum: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	g.stop = cancel
	g.run(ctx, "metadata log", func(ctx context.Context) error { return g.metadataDirError(g.witness.Run(ctx)) })
	return nil
}

// serveWitness starts the controller listeners of a guest that has no quorum.
func (g *guestNode) serveWitness(context.Context) error {
	if err := g.listen(true); err != nil {
		return err
	}
	for _, p := range g.ports {
		p.start(g.Node, &api.WitnessServer{
			NodeID:      g.cfg.Settings.NodeID(),
			ClusterID:   g.clusterID,
			DirectoryID: g.meta.ID(),
			Witness:     g.witness,
			Voters:      g.kafkaVoters,
			Operations:  g.controllerOperations(),
			Authorizer:  g.newAuthority(g.host.knownImage),
			Go:          g.runs.Go,
		})
	}
	return nil
}

// startDiskMonitor makes a guest resign when its disk stalls. It must follow startQuorum.
func (g *guestNode) startDiskMonitor(context.Context) error {
	ctx, cancel := context.WithCancel(context.Background())
	stopQuorum := g.stop
	g.stop = func() {
		cancel()
		stopQuorum()
	}
	g.run(ctx, "disk monitor", g.watchDisks)
	return nil
}

// kafkaVoters returns the voters of the quorum that a guest with a Witness follows.
func (g *guestNode) kafkaVoters() []quorum.Voter {
	if logged := g.witness.Voters(); logged != nil {
		return logged
	}
	return g.staticVoters()
}
