package company_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// lengthVariable enables TestSoak, and holds its length. `./test company` sets it to an hour.
const lengthVariable = "OTTLA_COMPANY_TIME"

// A soak is a long run of a company's ordinary work, without faults.
type soak struct {
	t             *testing.T
	length        time.Duration
	prod, standby *cluster
	dropped       int      // temporary topics that followDeletions has deleted in the standby
	figures       []string // the rows of the final table
}

func TestSoak(t *testing.T) {
	s := &soak{t: t, length: soakLength(t)}
	s.prod = startProduction(t, testbed.Bucket{}, s.properties()...)
	apps := s.createApplications()
	db := s.captureDatabase()
	s.standby = s.prod.startStandby(s.properties())
	s.tier(s.prod)
	s.tier(s.standby)

	started := time.Now()
	monitors := newTasks(t)
	health := new(healthWatch)
	for _, c := range s.clusters() {
		c.upgradeCommands()
		health.poll(monitors, c, 5*time.Second)
	}
	load := newTasks(t)
	apps.start(load)
	db.start(load)
	load.every(time.Minute, func() error {
		t.Logf("%v of %v: %s; %d database transactions; %d health checks", time.Since(started).Round(time.Second),
			s.length, apps.progress(), db.transactions.Load(), health.polls.Load())
		return nil
	})

	restarts := s.upgradeSlowly(health)
	s.figure("upgrade finished after", time.Since(started).Round(time.Second))
	load.every(s.length/60, s.followDeletions)
	// The last node needs more connections once it leads partitions again, so a short run waits for that first.
	s.pass(max(time.Until(started.Add(s.length/2)), s.leadersReturn()))
	usage := s.watchUsage(load)
	s.pass(s.length / 2)
	load.stop()
	s.figure("time under load", time.Since(started).Round(time.Second))

	defer s.printFigures()
	defer func() { // also if a copy never becomes equal, when the logs are of most use
		monitors.stop()
		s.checkHealth(health, restarts)
		s.checkLogs(restarts)
		s.checkUsage(usage)
	}()
	apps.verify()
	db.verify()
	s.verifyStandby(apps)
	s.verifyStore()
}

func soakLength(t *testing.T) time.Duration {
	value := os.Getenv(lengthVariable)
	if value == "" {
		t.Skip("takes an hour: runs in ./test company")
	}
	length, err := time.ParseDuration(value)
	if err != nil || length < 2*time.Minute {
		t.Fatalf("%s=%s: expected a duration of at least 2m, such as 1h", lengthVariable, value)
	}
	return length
}

// properties fits the cycles of a week into the run. With the defaults, no segment would roll and nothing would expire,
// so a disk that only grows would be correct.
func (s *soak) properties() []string {
	return []string{
		fmt.Sprintf("leader.imbalance.check.interval.seconds=%.0f", s.leaderCheck().Seconds()),
		s.fraction("log.roll.ms", 30),
		s.fraction("log.retention.check.interval.ms", 120),
		s.fraction("log.segment.delete.delay.ms", 60),
		s.fraction("remote.log.manager.task.interval.ms", 120),
		s.fraction("ottla.topic.undelete.ms", 30),
		s.fraction("ottla.backup.interval.ms", 8),
		s.fraction("ottla.backup.retention.ms", 3),
	}
}

// leaderCheck is the interval at which the controller moves leaders back. In a run of an hour, it has its default.
func (s *soak) leaderCheck() time.Duration { return s.length / 12 }

// leadersReturn is the time within which a restarted node leads its partitions again.
func (s *soak) leadersReturn() time.Duration { return s.leaderCheck() + 10*time.Second }

// fraction returns a property whose value is the length of the run divided by divisor.
func (s *soak) fraction(name string, divisor int64) string {
	return fmt.Sprintf("%s=%d", name, s.length.Milliseconds()/divisor)
}

// tier moves the applications' older records to the cluster's store. A standby does not copy these configs.
func (s *soak) tier(c *cluster) {
	for _, topic := range ledgerTopics() {
		c.run("config", "set", "topic", topic, "remote.storage.enable=true", s.fraction("local.retention.ms", 30))
	}
}

// pass lets the load run.
func (s *soak) pass(d time.Duration) { check(s.t, retry.Sleep(s.t.Context(), d)) }

// upgradeSlowly upgrades both clusters, and lets each mix of releases carry the load for a while.
func (s *soak) upgradeSlowly(health *healthWatch) (restarts []restart) {
	for _, c := range s.clusters() {
		for _, n := range c.nodes {
			s.pass(s.length / 20)
			from := time.Now()
			// The node is away for only a second or two, which the regular checks would often miss.
			closely := newTasks(s.t)
			health.poll(closely, c, 200*time.Millisecond)
			c.upgradeNode(n)
			closely.stop()
			restarts = append(restarts, restart{cluster: c, node: n.id, from: from, to: time.Now()})
			s.t.Logf("upgraded %s from %s to %s", n.name, from.Format(time.TimeOnly), time.Now().Format(time.TimeOnly))
		}
		c.raiseFeatures()
	}
	return restarts
}

func (s *soak) clusters() []*cluster { return []*cluster{s.prod, s.standby} }

// followDeletions deletes the standby's copies of deleted topics, as docs/users/standby-reference.md tells an operator
// to. The same command would hide a partition that has stopped for another reason, so that is an error.
func (s *soak) followDeletions() error {
	out, err := s.standby.try("standby", "resync", standbyName, "--execute", "-o", "json")
	if err != nil {
		return err
	}
	plans, err := decodeRows[standbyop.ResyncPlan](out)
	isPermanent := func(topic string) bool { return !strings.HasPrefix(topic, temporaryPrefix) }
	for _, plan := range plans {
		if len(plan.Partitions) > 0 || slices.ContainsFunc(plan.Dropped, isPermanent) {
			return fmt.Errorf("resync has discarded more than temporary topics: %s", out)
		}
		s.dropped += len(plan.Dropped)
	}
	return err
}

func (s *soak) verifyStandby(apps *applications) {
	// The standby takes some seconds to notice the last deletion.
	check(s.t, wait.Poll(s.t.Context(), wait.Limit, func() error {
		if err := s.followDeletions(); err != nil {
			return wait.Stop(err)
		}
		if topics := s.standby.run("topic", "list"); strings.Contains(topics, temporaryPrefix) {
			return fmt.Errorf("the standby still has temporary topics:\n%s", topics)
		}
		return nil
	}))
	s.figure("temporary topics deleted in the standby", s.dropped)
	if s.dropped == 0 {
		s.t.Error("the standby has copied no temporary topic")
	}
	// `standby verify` compares only the records that both clusters have, so it would accept a copy that has stalled.
	apps.verifyRecords(s.standby)
	s.standby.run("standby", "status", standbyName)
	s.figure("standby verify", lastLine(s.standby.run("standby", "verify", standbyName)))
}

// verifyStore checks that tiering and the schedule of backups have worked since the upgrade.
func (s *soak) verifyStore() {
	total := map[string]float64{}
	for _, n := range s.prod.nodes {
		metrics, err := scrape(s.t.Context(), s.prod.scraper(), n)
		check(s.t, err)
		for series, value := range metrics {
			total[series] += value
		}
	}
	for _, series := range []string{
		`ottla_backups_total{result="done"}`, "ottla_tier_uploaded_bytes_total", "ottla_tier_read_bytes_total",
	} {
		s.figure(series, int64(total[series]))
		if total[series] == 0 {
			s.t.Errorf("%s is 0 on all nodes", series)
		}
	}
	n := s.prod.nodes[0]
	out, err := output(n.command("restore", s.prod.store(), "--verify", "--config", n.properties()))
	check(s.t, err)
	s.figure("restore --verify", lastLine(out))
}

func lastLine(text string) string {
	text = strings.TrimSpace(text)
	return text[strings.LastIndex(text, "\n")+1:]
}

func (s *soak) figure(name string, value any) {
	s.figures = append(s.figures, fmt.Sprintf("%s\t%v", name, value))
}

func (s *soak) printFigures() {
	table := tabwriter.NewWriter(s.t.Output(), 0, 0, 3, ' ', 0)
	fmt.Fprintf(table, "FIGURE\tVALUE\n%s\n", strings.Join(s.figures, "\n"))
	check(s.t, table.Flush())
}

// tasks are goroutines that repeat a step until they are stopped together.
type tasks struct {
	t       *testing.T
	stopped context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func newTasks(t *testing.T) *tasks {
	g := &tasks{t: t}
	g.stopped, g.cancel = context.WithCancel(t.Context())
	t.Cleanup(g.stop)
	return g
}

// every repeats step, with a pause before each call. An error fails the test. The task goes on after its first few
// errors, so that one error does not waste the rest of the hour.
func (g *tasks) every(pause time.Duration, step func() error) {
	const maxErrors = 5
	g.running.Go(func() {
		for failures := 0; failures < maxErrors && retry.Sleep(g.stopped, pause) == nil; {
			if err := step(); err != nil && g.t.Context().Err() == nil {
				g.t.Errorf("at %s: %v", time.Now().Format(time.TimeOnly), err)
				failures++
			}
		}
	})
}

// stop lets each task finish its step, so that no write is left with an unknown outcome.
func (g *tasks) stop() {
	g.cancel()
	g.running.Wait()
}
