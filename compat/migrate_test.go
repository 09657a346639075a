package compat_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// TestMigration moves Apache Kafka clusters to Ottla and back with the commands of from-kafka.md, while
// Java clients write, copy in transactions and read in a group. No client may fail, and every record
// must arrive once and in order.
func TestMigration(t *testing.T) {
	migrationOnly(t)
	t.Run("3.9-static", migrationCase{layout: kafkaLayout{version: "3.9.1"}, extra: true}.run)
	t.Run("3.9-static-killed", migrationCase{layout: kafkaLayout{version: "3.9.1"}, kill: true}.run)
	t.Run("4.4-dynamic", migrationCase{layout: kafkaLayout{version: serverVersion, dynamic: true}, extra: true}.run)
}

// This case takes about as long as the cases of TestMigration together, so it has a shard of its own.
func TestMigrationOfASecuredCluster(t *testing.T) {
	migrationOnly(t)
	migrationCase{layout: kafkaLayout{version: serverVersion, separate: true, secure: true}, kill: true}.run(t)
}

type migrationCase struct {
	layout kafkaLayout
	kill   bool // kill -9 the command and the node in each step
	extra  bool // also try a canary first, and migrate a second time to finish
}

func (c migrationCase) run(t *testing.T) {
	o := newOperator(newFleet(t, c.layout), c.kill)
	load := o.startLoad()
	o.check()
	if c.extra {
		o.canary()
	}
	o.forward()
	load.logPause("to Ottla")
	o.rejectsUpgrades()
	o.back()
	load.logPause("to Ottla and back")
	if c.extra {
		o.forward()
		o.finish()
	}
	load.stop()
}

// migrationOnly is like fullOnly, but the test does not run in parallel: it has up to seven JVMs, whose
// timeouts must not expire.
func migrationOnly(t *testing.T) {
	setUp(t)
	suite.Slow(t)
	if run.target != "ottla" {
		t.Skip("it runs both programs")
	}
}

// Two Ottla voters cannot elect a leader in Kafka's quorum, nor hand it over without the third.
func TestMigrationWithoutTheLastKafkaController(t *testing.T) {
	migrationOnly(t)
	o := newOperator(newFleet(t, kafkaLayout{version: "3.9.1", dynamic: true}), false)
	var survivors []*machine
	for range 2 {
		m, name := o.next()
		o.operate(m, name, nil)
		survivors = append(survivors, m)
	}
	last, _ := o.next()
	last.Kill()
	// The survivor with the shorter log would get no vote, and the operator would go on to the other.
	longest := slices.MaxFunc(survivors, func(a, b *machine) int {
		return int(o.metadataBytes(a) - o.metadataBytes(b))
	})
	o.flags = " --force --timeout 5s"
	o.operate(longest, "back", nil)
	o.ottla("topic create after --partitions 1 --replication-factor 2")
}

func (o *operator) metadataBytes(m *machine) int64 {
	info, err := os.Stat(filepath.Join(m.dir, "data-1", "__cluster_metadata-0", "00000000000000000000.log"))
	if err != nil {
		o.t.Fatal(err)
	}
	return info.Size()
}

// An operator runs the commands of from-kafka.md on the machines of a fleet, and acts as their service
// manager.
type operator struct {
	*fleet
	page    string
	flags   string // added to the commands that replace a node
	kill    bool
	scratch int // the number in the name of the topic that changeTopics has created last
}

// systemctl stands in for the service manager. It leaves a request in the machine's directory, and waits
// until the test has removed it.
const systemctl = `#!/bin/sh
echo "$1 $2" >request.new && mv request.new request
while [ -e request ]; do sleep 0.02; done`

func newOperator(f *fleet, kill bool) *operator {
	page, err := os.ReadFile("../docs/users/from-kafka.md")
	if err := errors.Join(err, os.Mkdir(f.path("bin"), 0o755)); err != nil {
		f.t.Fatal(err)
	}
	f.write(f.path("bin/systemctl"), systemctl)
	f.write(f.path("bin/sudo"), "#!/bin/sh", `exec "$@"`)
	return &operator{fleet: f, page: strings.ReplaceAll(string(page), "\\\n", ""), kill: kill}
}

// documented returns the page's command lines for a subcommand of ottla migrate.
func (o *operator) documented(name string) []string {
	lines := regexp.MustCompile(`(?m)^ottla migrate `+name+` .*$`).FindAllString(o.page, -1)
	if len(lines) == 0 {
		o.t.Fatalf("from-kafka.md has no example of ottla migrate %s", name)
	}
	return lines
}

// follow runs the page's commands for a subcommand on a machine.
func (o *operator) follow(m *machine, name string) {
	o.t.Helper()
	for _, line := range o.documented(name) {
		output(o.t, "sh", o.shell(m, line)...)
	}
}

// followWhenSettled is like follow, but returns the output, and retries because a broker's metadata may
// lag. A difference in the data is final.
func (o *operator) followWhenSettled(m *machine, name string) (said string) {
	o.t.Helper()
	for _, line := range o.documented(name) {
		wait.For(o.t, "the command to succeed", func() error {
			out, err := try("sh", o.shell(m, line)...)
			if strings.Contains(out, "differs: ") {
				o.t.Fatalf("%s printed:\n%s", name, out)
			}
			if err == nil {
				said += out
			}
			return err
		})
	}
	return said
}

// check runs the check on each machine, when the replicas of the new internal topics are in sync.
func (o *operator) check() {
	o.status()
	for _, m := range o.machines {
		if said := o.followWhenSettled(m, "check"); !strings.Contains(said, "phase: no node runs Ottla") {
			o.t.Fatalf("check on node %d printed:\n%s", m.id, said)
		}
	}
	o.verify()
}

// status returns the output of the check once it finds no obstacle.
func (o *operator) status() (said string) {
	wait.For(o.t, "the check to pass", func() (err error) {
		said, err = o.try("migrate check --config server.properties")
		return err
	})
	return said
}

func (o *operator) verify() {
	o.t.Helper()
	said := o.followWhenSettled(o.machines[0], "verify")
	if !regexp.MustCompile(`6 samples of the baseline and 12 followers`).MatchString(said) {
		o.t.Fatalf("verify printed:\n%s", said)
	}
}

func (o *operator) canary() {
	const id = 4
	m := o.add(id)
	o.machines = slices.DeleteFunc(o.machines, func(other *machine) bool { return other == m })
	m.client = testbed.FreeAddr(o.t)
	o.write(filepath.Join(m.dir, "server.properties"), o.properties(m)...)
	o.start(m, "ottla")
	m.AwaitListener(o.t, m.client)
	wait.For(o.t, "the canary to be ready", func() error {
		_, err := o.try("migrate canary 4 orders")
		return err
	})
	var said string
	for _, line := range o.documented("canary") {
		o.awaitSameMetadata(append(o.brokers(), m)) // each run derives the next role from any broker's metadata
		said += output(o.t, "sh", o.shell(m, line)...)
	}
	roles := regexp.MustCompile(`has the role (\w+)`).FindAllString(said, -1)
	if got := strings.ReplaceAll(
		strings.Join(roles, " "), "has the role ", "",
	); got != "follower leader coordinator none" {
		o.t.Fatalf("the canary had the roles %q:\n%s", got, said)
	}
	testbed.Stop(o.t, m.Process)
	wait.For(o.t, "the canary's removal", func() error { // the other brokers may still list it as live
		_, err := o.try("broker unregister 4 --execute")
		return err
	})
}

// next returns the machine and the subcommand that the check suggests, or nil if all run Ottla.
func (o *operator) next() (*machine, string) {
	match := regexp.MustCompile("next: `ottla migrate (brokers|controllers)` on node (\\d+)").
		FindStringSubmatch(o.status())
	if match == nil {
		return nil, ""
	}
	id, _ := strconv.Atoi(match[2])
	return o.machines[slices.IndexFunc(o.machines, func(m *machine) bool { return m.id == id })], match[1]
}

// forward moves the machines to Ottla.
func (o *operator) forward() {
	for done := range o.machines {
		m, name := o.next()
		if o.crashes(done) {
			o.crashForward(m, name)
		}
		o.operate(m, name, nil)
		o.changeTopics()
	}
	if said := o.status(); !strings.Contains(said, "phase: the quorum is Ottla's, and the way back is open") {
		o.t.Fatalf("after the last node, the check printed:\n%s", said)
	}
	o.verify()
}

// crashes reports whether the node that follows a number of others is killed in each step. The first and
// the last one are a broker, and the controller that starts the hand-over.
func (o *operator) crashes(done int) bool {
	return o.kill && (done == 0 || done == len(o.machines)-1)
}

// changeTopics deletes the topic that the previous phase has created, and creates the next one. The
// deletion fails if a hand-over has lost the newest metadata.
func (o *operator) changeTopics() {
	if o.scratch > 0 {
		o.ottla(fmt.Sprintf("topic delete scratch-%d", o.scratch))
	}
	o.scratch++
	o.ottla(fmt.Sprintf("topic create scratch-%d --partitions 1", o.scratch))
}

// crashForward interrupts each step of the way to Ottla.
func (o *operator) crashForward(m *machine, name string) {
	o.operate(m, name, func(printed string) bool { return strings.Contains(printed, "stop Kafka") })
	o.start(m, "kafka") // as a service manager would
	<-m.Done()
	if !strings.Contains(m.Output(), "taken-over-by-ottla") {
		o.t.Fatalf("Kafka did not name the fence:\n%s", m.Tail())
	}
	// The hand-over takes place within moments of the last controller's start.
	o.operate(m, name, func(string) bool {
		return m.program == "ottla" && strings.Contains(m.Output(), "taking it over")
	})
	o.operate(m, name, func(printed string) bool { return strings.Contains(printed, "leaderships") })
}

func (o *operator) back() {
	controllersFirst := slices.Clone(o.machines)
	slices.SortFunc(controllersFirst, func(a, b *machine) int { return a.id - b.id })
	for done, m := range controllersFirst {
		if o.crashes(done) {
			o.crashBack(m)
		}
		o.operate(m, "back", nil)
		o.changeTopics()
	}
	if said := o.status(); !strings.Contains(said, "phase: no node runs Ottla") {
		o.t.Fatalf("after the way back, the check printed:\n%s", said)
	}
	o.verify()
}

// crashBack interrupts each step of the way back.
func (o *operator) crashBack(m *machine) {
	o.operate(m, "back", func(printed string) bool { return strings.Contains(printed, "stop Ottla") })
	record := filepath.Join(m.dir, "data-1", "__cluster_metadata-0", "migration", "state.json")
	o.operate(m, "back", func(printed string) bool {
		stage, _ := os.ReadFile(record)
		if strings.Contains(string(stage), `"ottla-quorum"`) {
			return false // the first controller is killed in the middle of the hand-over
		}
		return strings.Contains(printed, "release the directories")
	})
	o.operate(m, "back", func(printed string) bool { return strings.Contains(printed, "wait until") })
}

// operate runs the page's command on a machine, and serves its requests to the service manager. As soon
// as crash, which may be nil, returns true for the output so far, the command and the node are killed.
func (o *operator) operate(m *machine, name string, crash func(printed string) bool) {
	o.t.Helper()
	lines := o.documented(name)
	command := launch(o.t, "sh", o.shell(m, lines[len(lines)-1]+" --wait 2m"+o.flags)...)
	began := time.Now()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	started := false
	for ended := false; !ended; {
		select {
		case <-command.Done():
			ended = true
		case <-tick.C:
		}
		if crash != nil && crash(command.Output()) {
			command.Kill()
			m.Kill()
			_ = os.Remove(filepath.Join(m.dir, "request")) // there may be none
			o.t.Logf("%s on node %d was killed after %v", name, m.id, time.Since(began).Round(time.Millisecond))
			return
		}
		started = o.serve(m) || started
		if started && !m.Running() {
			o.t.Fatalf("%s has exited on node %d:\n%s", m.program, m.id, m.Tail())
		}
	}
	if command.Wait() != nil || crash != nil {
		o.t.Fatalf("%s on node %d ended with %v:\n%s", name, m.id, command.Wait(), command.Output())
	}
	o.t.Logf("%s on node %d took %v", name, m.id, time.Since(began).Round(time.Millisecond))
}

// serve performs the request that systemctl has left on a machine, if there is one. It reports
// whether it has started a process.
func (o *operator) serve(m *machine) bool {
	name := filepath.Join(m.dir, "request")
	request, err := os.ReadFile(name)
	if err != nil {
		return false
	}
	switch verb, unit, _ := strings.Cut(strings.TrimSpace(string(request)), " "); {
	case verb == "stop" && unit == m.program:
		testbed.Stop(o.t, m.Process)
	case verb == "start" && !m.Running():
		o.start(m, unit)
	case verb == "start" && unit == m.program: // a command that was killed has already asked for it
	default:
		o.t.Fatalf("node %d runs %s, and got the request %s", m.id, m.program, request)
	}
	if err := os.Remove(name); err != nil {
		o.t.Fatal(err)
	}
	return m.Running()
}

// rejectsUpgrades checks that a feature level that Kafka 3.9 lacks cannot be set before the finish.
func (o *operator) rejectsUpgrades() {
	if o.version == serverVersion {
		return // all features are at their highest level
	}
	_, err := o.try("cluster feature set metadata.version=4.4 --execute")
	if err == nil || !strings.Contains(err.Error(), "ottla migrate finish") {
		o.t.Fatalf("raising metadata.version before the finish: %v", err)
	}
}

// finish ends the migration, after which features can be raised, and the nodes restart as ordinary ones.
func (o *operator) finish() {
	o.follow(o.machines[0], "finish")
	if o.version != serverVersion {
		o.ottla("cluster feature set metadata.version=4.4 group.version=1 transaction.version=2 --execute")
	}
	for _, m := range o.machines {
		testbed.Stop(o.t, m.Process)
		o.start(m, "ottla")
		m.AwaitListener(o.t, m.client)
		if said := o.status(); !strings.Contains(said, "phase: finished") {
			o.t.Fatalf("after the finish, the check printed:\n%s", said)
		}
	}
	_, err := o.try("migrate back --config server.properties --execute")
	if err == nil || !strings.Contains(err.Error(), "the migration was finished") {
		o.t.Fatalf("going back after the finish: %v", err)
	}
	o.verify()
}

// migrationLoad is the process of java/Migration.java.
type migrationLoad struct {
	*process.Process
	t        *testing.T
	stopFile string
}

// startLoad creates what the migration must preserve, and starts the clients.
func (o *operator) startLoad() *migrationLoad {
	o.ottla("topic create copies --partitions 3 --replication-factor 3")
	o.ottla("quota set --user app producer_byte_rate=104857600")
	o.ottla("config set cluster log.retention.ms=172800000")
	if o.secure {
		for _, resource := range []string{"--topic '*'", "--group '*'", "--transactional-id copier"} {
			o.ottla("acl add --principal User:app --operation all " + resource)
		}
	}
	protocol := "classic"
	if o.version == serverVersion {
		protocol = "consumer"
	}
	load := &migrationLoad{t: o.t, stopFile: o.path("stop")}
	command := javaPeer{"kafka-clients", serverVersion}.class(o.t, "Migration").process(o.t)
	command = append(command, o.path("app.properties"), protocol, load.stopFile)
	load.Process = launch(o.t, command[0], command[1:]...)
	wait.For(o.t, "the clients", func() error {
		load.checkRunning()
		if !strings.Contains(load.Output(), "running\n") {
			return errors.New("the clients have not read a record")
		}
		return nil
	})
	return load
}

func (l *migrationLoad) checkRunning() {
	select {
	case <-l.Done():
		l.t.Fatalf("a client has failed: %v\n%s", l.Wait(), l.Tail())
	default:
	}
}

// logPause logs the longest time that a write has waited for its acknowledgement so far.
func (l *migrationLoad) logPause(during string) {
	l.checkRunning()
	if slow := regexp.MustCompile(`(?m)^slow (\d+)$`).FindAllStringSubmatch(l.Output(), -1); slow != nil {
		l.t.Logf("longest pause in writes on the way %s: %s ms", during, slow[len(slow)-1][1])
	}
}

// stop ends the writes, and waits until the last record has been copied and read.
func (l *migrationLoad) stop() {
	if err := os.WriteFile(l.stopFile, nil, 0o644); err != nil {
		l.t.Fatal(err)
	}
	select {
	case <-l.Done():
	case <-time.After(2 * time.Minute):
		l.t.Fatal("records are missing two minutes after the last write")
	}
	var count int
	_, last, _ := strings.Cut(l.Output(), "\ndone ")
	if _, err := fmt.Sscan(last, &count); err != nil || l.Wait() != nil {
		l.t.Fatalf("a client has failed: %v\n%s", l.Wait(), l.Tail())
	}
	l.t.Logf("%d records were written, copied and read, each once and in order", count)
}
