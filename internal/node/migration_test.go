package node_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/metadata/migrate"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

// These tests cover the hand-overs between Ottla controllers. Voting in a real Kafka quorum is tested by
// TestMigration in compat.

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newStoppedKafka returns three stopped nodes whose directories look like those of a static Kafka
// quorum. The topic r has one record, and node 3 has the shortest metadata log.
func newStoppedKafka(t *testing.T) *cluster {
	c := newCluster(t, 3, nil)
	c.replicated("r", "min.insync.replicas", "2")
	c.produceAll("r", "kafka")
	if err := c.nodes[0].setGroupVersion(0); err != "" {
		t.Fatal(err)
	}
	c.stop(c.nodes[2])
	c.stop(c.nodes...)
	codecs := batch.NewCodecs()
	for _, m := range c.nodes {
		log, err := quorum.ReadKafkaLog(m.disk, "/data", codecs)
		must(t, err)
		log.KRaft = 0
		must(t, m.disk.MkdirAll(quorum.HandoverDir("/data"), 0o755))
		id, err := log.WriteSnapshot(m.disk, "/data", nil, log.Epoch, codecs, 0)
		must(t, err)
		must(t, quorum.Handover{Snapshot: id, Epoch: log.Epoch, ToKafka: true}.Install(m.disk, "/data", codecs))
		must(t, m.disk.RemoveAll(quorum.HandoverDir("/data")))
		must(t, storage.Disown(m.disk, "/data"))
	}
	return c
}

// setGroupVersion returns the error message of a feature change, or "".
func (m *host) setGroupVersion(level int16) string {
	const (
		upgrade       = 1
		safeDowngrade = 2
	)
	update := kmsg.UpdateFeaturesRequestFeatureUpdate{
		Feature:         feature.GroupVersion,
		MaxVersionLevel: level,
		UpgradeType:     upgrade,
	}
	if level == 0 {
		update.UpgradeType = safeDowngrade
	}
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.FeatureUpdates = append(req.FeatureUpdates, update)
	if resp := do[*kmsg.UpdateFeaturesResponse](m.dial(), req, 2); resp.ErrorCode != 0 {
		return *resp.ErrorMessage
	}
	return ""
}

func (m *host) site() *node.Site {
	t := m.c.t
	t.Helper()
	dead := m.dead // a running node keeps its own
	cfg, err := m.config()
	must(t, err)
	m.dead = dead
	site, err := node.OpenSite(t.Context(), cfg)
	must(t, err)
	t.Cleanup(site.Close)
	return site
}

func (m *host) controllerAddr() string { return m.name() + ":9093" }

// takeOver fences the stopped nodes, starts them, and waits until all have Ottla's quorum.
func (c *cluster) takeOver(stopped ...*host) {
	c.t.Helper()
	for _, m := range stopped {
		must(c.t, m.site().SetFence(true))
	}
	c.start(stopped...)
	c.awaitStage(migrate.OttlaQuorum, c.nodes...)
}

func (c *cluster) awaitStage(want migrate.Stage, ms ...*host) {
	c.t.Helper()
	for _, m := range ms {
		site := m.site()
		wait.Until(c.t, fmt.Sprintf("node %d in the stage %s", m.id, want), func() bool {
			report, err := site.Report(c.t.Context(), m.controllerAddr())
			return err == nil && report.Stage == want
		})
	}
}

func (m *host) release() error {
	ctx, cancel := context.WithTimeout(m.c.t.Context(), 2*time.Minute)
	defer cancel()
	return m.site().Release(ctx, false)
}

func TestAMigrationGoesBackAndForthUntilItIsFinished(t *testing.T) {
	t.Parallel()
	c := newStoppedKafka(t)
	first := c.nodes[0]
	last := c.nodes[2]
	if err := first.open(); !errors.Is(err, quorum.ErrUnsupported) || !strings.Contains(err.Error(), "ottla migrate") {
		t.Fatalf("starting on the directory of a Kafka voter: %v", err)
	}
	c.takeOver(c.nodes...)
	c.produceAll("r", "ottla")
	if got := first.setGroupVersion(1); !strings.Contains(got, "ottla migrate finish") {
		t.Errorf("a feature upgrade before the finish: %q", got)
	}

	wait.Until(c.t, "all in sync", func() bool { return len(first.isr("r")) == 3 })
	last.kill()
	c.replicatedOn(first, "while-down")
	must(t, last.release())
	c.awaitStage(migrate.Following, c.nodes[:2]...)
	meta, err := format.PeekMeta(last.disk, "/data")
	must(t, err)
	log, err := quorum.ReadKafkaLog(last.disk, "/data", batch.NewCodecs())
	must(t, err)
	if _, ok := log.Image.Topic("while-down"); !ok || meta.Fenced || storage.Adopted(last.disk, "/data") {
		t.Fatalf("after the release: has the newest topic: %t, fenced: %t", ok, meta.Fenced)
	}

	c.takeOver(last)
	c.produceAll("r", "again")
	for _, m := range c.nodes {
		must(t, first.site().Finish(t.Context(), m.controllerAddr()))
	}
	if got := first.setGroupVersion(1); got != "" {
		t.Errorf("a feature upgrade after the finish: %q", got)
	}
	c.stop(last)
	if err := last.release(); err == nil || !strings.Contains(err.Error(), "finished") {
		t.Errorf("a release after the finish: %v", err)
	}
	c.start(last)
	c.awaitStage(migrate.Finished, last)
	if got := slices.Compact(c.readFromLeader("r")); !slices.Equal(got, []string{"kafka", "ottla", "again"}) {
		t.Errorf("records: %q", got)
	}
}

// replicatedOn creates a topic with one replica through a node.
func (c *cluster) replicatedOn(m *host, name string) {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = 60_000
	req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: 1, ReplicationFactor: 1}}
	wait.Until(c.t, "topic "+name, func() bool {
		do[*kmsg.CreateTopicsResponse](m.dial(), req, 7)
		_, ok := m.Image().Topic(name)
		return ok
	})
}

func TestAMigratedStaticQuorumReplacesALostDiskAndCanStillGoBack(t *testing.T) {
	t.Parallel()
	c := newStoppedKafka(t)
	c.takeOver(c.nodes...)
	m := c.nodes[1]
	m.kill()
	m.disk = vfs.NewMem()
	c.start(m)
	meta, err := format.PeekMeta(m.disk, "/data")
	must(t, err)
	site := m.site()
	wait.Until(c.t, "the new directory to be a voter", func() bool {
		report, err := site.Report(t.Context(), m.controllerAddr())
		return err == nil && report.Stage == migrate.Unmanaged &&
			slices.ContainsFunc(report.Voters, func(v migrate.Voter) bool {
				return v.Directory == meta.DirectoryID.String()
			})
	})
	c.stop(m)
	c.takeOver(m)
	c.stop(c.nodes[0])
	must(t, c.nodes[0].release())
	c.awaitStage(migrate.Following, c.nodes[1:]...)
}

func TestAFencedControllerRejectsOtherVotersAndAMissingLog(t *testing.T) {
	t.Parallel()
	c := newStoppedKafka(t)
	m := c.nodes[0]
	const state = `{"leaderId":-1,"leaderEpoch":9,"votedId":-1,` +
		`"currentVoters":[{"voterId":1},{"voterId":2},{"voterId":3}],"data_version":0}`
	must(t, vfs.WriteFileSync(m.disk, "/data/__cluster_metadata-0/quorum-state", []byte(state), 0o644))
	must(t, m.site().SetFence(true))

	// Alone, it would hand the quorum over to itself while Kafka's other voters continue.
	m.props = map[string]string{"controller.quorum.voters": "1@" + m.controllerAddr()}
	const mismatch = "lists the nodes [1], but the voters are [1 2 3]"
	for _, err := range []error{errors.Join(m.site().Obstacles()...), m.open()} {
		if err == nil || !strings.Contains(err.Error(), mismatch) {
			t.Errorf("with one voter in the configuration: %v", err)
		}
	}

	must(t, m.disk.RemoveAll("/data/__cluster_metadata-0"))
	if err := m.open(); err == nil || !strings.Contains(err.Error(), "metadata log not found") {
		t.Errorf("without the metadata log: %v", err)
	}
}
