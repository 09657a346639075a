package node_test

import (
	"crypto/x509/pkix"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/listener"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/text/finding"
)

const (
	restartProbe = "/readyz?check=restart"
	day          = 24 * time.Hour
)

// checked is three combined nodes with an HTTP listener. Besides PLAINTEXT, they have the TLS listener SECURE.
type checked struct {
	*cluster
	ca *cert.CA
}

func newChecked(t *testing.T, props map[string]string) checked {
	ca, err := cert.NewCA("ca", time.Now(), 1000*day)
	must(t, err)
	c := checked{ca: ca}
	c.cluster = newClusterOf(t, 3, props, func(m *memcluster.Node) {
		clients := fmt.Sprintf("PLAINTEXT://%[1]s:9092,SECURE://%[1]s:9094", m.Host)
		m.Props = map[string]string{
			"listeners":                      clients + ",CONTROLLER://" + m.ControllerAddr(),
			"advertised.listeners":           clients,
			"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SECURE:SSL,CONTROLLER:PLAINTEXT",
			"ssl.keystore.type":              "PEM",
			"ssl.keystore.location":          "/tls/node.pem",
			"ottla.http.listener":            m.Host + ":8080",
		}
		c.issue(m, time.Now(), 100*day)
	})
	time.Sleep(time.Second) // until every node knows the others
	return c
}

func (c checked) issue(m *memcluster.Node, from time.Time, lifetime time.Duration) {
	keystore, err := c.ca.Issue(pkix.Name{CommonName: m.Host}, []string{m.Host}, from, lifetime)
	must(m.Cluster.T, err)
	writeSecret(m, "/tls/node.pem", keystore)
}

func (c *cluster) inspect() *admin.Cluster {
	c.T.Helper()
	cl := c.Client()
	defer cl.Close()
	s, err := admin.New(cl, admin.Options{Timeout: healthTimeout}).InspectCluster(c.T.Context())
	must(c.T, err)
	return s
}

// statuses returns the status of an HTTP probe of each running node.
func (c *cluster) statuses(path string) (all []int) {
	for _, m := range c.Nodes {
		if m.Node != nil {
			status, _ := get(c.T, c.Net, m.HTTPAddr(), path)
			all = append(all, status)
		}
	}
	return all
}

func (c *cluster) wantStatuses(path string, want ...int) {
	c.T.Helper()
	if got := c.statuses(path); !slices.Equal(got, want) {
		c.T.Errorf("%s is %v, want %v", path, got, want)
	}
}

// leak opens idle connections, and returns a function that closes them.
func (c *cluster) leak(addr string, n int) (release func()) {
	var conns []net.Conn
	for range n {
		conn, err := c.Net.Dial(c.T.Context(), memcluster.ClientHost, addr)
		must(c.T, err)
		conns = append(conns, conn)
	}
	return func() {
		for _, conn := range conns {
			conn.Close()
		}
	}
}

// partFault breaks one part of a checked cluster.
type partFault struct {
	kind   condition.PartKind
	state  condition.State
	health string // the only line
	inject func(checked) (repair func())
}

func partFaults() map[string]partFault {
	reissue := func(from, lifetime time.Duration) func(checked) func() {
		return func(c checked) func() {
			c.issue(c.Node(2), time.Now().Add(from), lifetime)
			return func() { c.issue(c.Node(2), time.Now(), 100*day) }
		}
	}
	leak := func(addr string, n int) func(checked) func() {
		return func(c checked) func() { return c.leak(addr, n) }
	}
	failStore := func(rule memstore.Rule) func(checked) func() {
		return func(c checked) func() { return c.Store.Inject(rule) }
	}
	return map[string]partFault{
		"a client listener is at its limit": {
			condition.Listener, condition.Failed,
			"^bad: broker 2: listener SECURE: it has reached the limit of 10 connections", leak("n2:9094", 12),
		},
		"a client listener is near its limit": {
			condition.Listener, condition.Degraded,
			"^warn: broker 2: listener SECURE: 9 of its 10 connections are in use", leak("n2:9094", 9),
		},
		"a controller listener is at its limit": {
			condition.Listener, condition.Failed,
			"^bad: broker 2: listener CONTROLLER: it has reached the limit", leak("n2:9093", 30),
		},
		"a certificate expires in use": {
			condition.Certificate, condition.Failed,
			`^bad: broker 2: certificate CN=n2: expired at .*/tls/node.pem`, reissue(0, 10*time.Second),
		},
		"a certificate will expire": {
			condition.Certificate, condition.Degraded,
			"^warn: broker 2: certificate CN=n2: expires at", reissue(-90*day, 100*day),
		},
		"a certificate is not valid yet": {
			condition.Certificate, condition.Failed,
			"^bad: broker 2: certificate CN=n2: not valid before", reissue(day, 100*day),
		},
		"a keystore is garbled": {
			condition.Certificate, condition.Degraded,
			"^warn: broker 2: certificate CN=n2: .* cannot be reloaded",
			func(c checked) func() {
				writeSecret(c.Node(2), "/tls/node.pem", []byte("garbage"))
				return func() { c.issue(c.Node(2), time.Now(), 100*day) }
			},
		},
		"backups fail": {
			condition.BackupSchedule, condition.Failed,
			"^warn: broker 1: scheduled backups are failing",
			failStore(memstore.Rule{Op: memstore.OpPut, Err: objstore.Permanent(memstore.ErrDown)}),
		},
		"backups hang": {
			condition.BackupSchedule, condition.Failed,
			"^warn: broker 1: scheduled backups are overdue", failStore(memstore.Rule{Stall: true}),
		},
	}
}

func lines(problems []finding.Finding) (all []string) {
	for _, p := range problems {
		all = append(all, fmt.Sprintf("%s: %s", p.Level, p.What))
	}
	return all
}

func TestHealthNamesABrokenPartOnceUntilItIsRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newChecked(t, map[string]string{
			"listener.name.secure.max.connections":     "10",
			"listener.name.controller.max.connections": "30",

			"ottla.tier.url":           "s3://bucket",
			"ottla.backup.interval.ms": "5000",
		})
		wantHealthy := func(when string) {
			time.Sleep(reportLimit)
			if found := health.Problems(c.inspect()); len(found) > 0 {
				t.Fatalf("%s: health reports %v", when, found)
			}
		}
		wantHealthy("at first")
		var list []string
		for _, e := range c.inspect().PartList() {
			list = append(list, fmt.Sprintf("%s %s %v", e.Name, e.State, e.Nodes))
		}
		for _, want := range []string{
			"PLAINTEXT working [1]", "SECURE working [2]", "CONTROLLER working [3]", "http working [1]",
			"CN=n1 working [1]", "CN=ca working [1 2 3]", "backups working [1]",
			"group idle [1 2 3]", "transaction idle [1 2 3]", "share idle [1 2 3]",
		} {
			if !slices.Contains(list, want) {
				t.Errorf("the list lacks %q: %q", want, list)
			}
		}

		for name, fault := range partFaults() {
			repair := fault.inject(c)
			time.Sleep(reportLimit)
			s := c.inspect()
			got := lines(health.Problems(s))
			if strings.Contains(fault.health, "listener CONTROLLER") {
				// If that controller is the active one, a broker that needs a new connection to it cannot ask it.
				got = slices.DeleteFunc(got, func(line string) bool {
					return strings.HasPrefix(line, "bad: no active controller")
				})
			}
			if len(got) != 1 || !regexp.MustCompile(fault.health).MatchString(got[0]) {
				t.Errorf("%s: health reports %q, want %q", name, got, fault.health)
			}
			listed := func(e condition.Entry) bool { return e.Kind == fault.kind && e.State == fault.state }
			if !slices.ContainsFunc(s.PartList(), listed) {
				t.Errorf("%s: the list is %+v", name, s.PartList())
			}
			if fault.kind != condition.BackupSchedule {
				series := fmt.Sprintf(`(?m)^ottla_part_%s\{kind="%s",name=".*"\} 1$`, fault.state, fault.kind)
				if !regexp.MustCompile(series).MatchString(string(metricsOf(c.Node(2)))) {
					t.Errorf("%s: there is no series %s", name, series)
				}
			}
			c.wantStatuses("/readyz", 200, 200, 200)
			repair()
			wantHealthy("after " + name)
		}
	})
}

func TestAFullHTTPListenerIsAWarningAndStillServes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newChecked(t, nil)
		defer c.leak(c.Node(2).HTTPAddr(), listener.MaxConnections)()
		time.Sleep(time.Second)
		got := lines(health.Problems(c.inspect()))
		if len(got) != 1 || !strings.HasPrefix(got[0], "warn: broker 2: listener http: ") {
			t.Errorf("health reports %q", got)
		}
		c.wantStatuses("/readyz", 200, 200, 200)
	})
}

func TestReadinessNamesNoKeystore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newChecked(t, nil)
		for fault, want := range map[string]string{
			"a certificate expires in use":   "certificate CN=n2: expired at",
			"a certificate will expire":      "certificate CN=n2: expires at",
			"a certificate is not valid yet": "certificate CN=n2: not valid before",
			"a keystore is garbled":          "cannot be reloaded",
		} {
			partFaults()[fault].inject(c)
			time.Sleep(reportLimit)
			_, text := get(t, c.Net, c.Node(2).HTTPAddr(), "/readyz")
			if !strings.Contains(text, want) || strings.Contains(text, "node.pem") {
				t.Errorf("%s: the body is %s", fault, text)
			}
		}
	})
}

func TestHealthNamesCoordinatorsWhoseTopicsCannotBeCreated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{memcluster.Start(t, 1, map[string]string{
			"offsets.topic.replication.factor":                 "2",
			"transaction.state.log.replication.factor":         "2",
			"share.coordinator.state.topic.replication.factor": "2",
		})}
		const format = "%s: %s.replication.factor=2 exceeds the 1 live broker: %s cannot be created, " +
			"so the %s coordinator is unavailable"
		want := []string{
			fmt.Sprintf(format, "bad", "offsets.topic", model.OffsetsTopic, "group"),
			fmt.Sprintf(format, "warn", "share.coordinator.state.topic", model.ShareStateTopic, "share"),
			fmt.Sprintf(format, "warn", "transaction.state.log", model.TxnTopic, "transaction"),
		}
		s := c.inspect()
		if got := lines(health.Problems(s)); !slices.Equal(got, want) {
			t.Errorf("health reports %q, want %q", got, want)
		}
		found, err := health.Diagnose(t.Context(), admin.New(c.Client(), admin.Options{}), s, 0)
		if got := lines(found); err != nil || !slices.Equal(got, want) {
			t.Errorf("doctor reports %q, %v; want %q", got, err, want)
		}

		c.Join()
		time.Sleep(reportLimit)
		if s := c.inspect(); len(health.Problems(s)) > 0 || len(s.Partitions) > 0 {
			t.Errorf("with two brokers: %v, and the partitions %v", health.Problems(s), s.Partitions)
		}
	})
}

func TestHealthNamesABackupScheduleWithoutAStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{memcluster.Start(t, 1, nil)}
		code := clientOf(c.Node(1)).alter(kmsg.ConfigResourceTypeBroker, "", "ottla.backup.interval.ms", "60000")
		if code != 0 {
			t.Fatalf("error %d", code)
		}
		time.Sleep(time.Second)
		s := c.inspect()
		if got := lines(health.Problems(s)); len(got) != 1 ||
			!strings.Contains(got[0], "scheduled backups do not run") {
			t.Errorf("health reports %q", got)
		}
		failed := func(e condition.Entry) bool {
			return e.Kind == condition.BackupSchedule && e.State == condition.Failed
		}
		if !slices.ContainsFunc(s.PartList(), failed) {
			t.Errorf("the list is %+v", s.PartList())
		}
	})
}

func TestHealthNamesCoordinatorsWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newInspected(t, 2, nil)
		topics := map[string]string{
			"group": model.OffsetsTopic, "transaction": model.TxnTopic, "share": model.ShareStateTopic,
		}
		for _, topic := range topics {
			c.create(c.dial("b1:9092"), topic, 2)
		}
		c.Stop(c.hosts["b2"])
		time.Sleep(time.Second)
		for name := range topics {
			c.wantHealth("^bad: the " + name + " coordinator is unavailable for 1 of the 1 partition")
		}
		c.Start(c.hosts["b2"])
		time.Sleep(reportLimit)
		c.wantNothingBad()
	})
}

func TestTheSeriesOfPartsAreBoundedAndKeepTheProblems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newChecked(t, map[string]string{"ottla.metrics.series": "20"})
		var tasks []condition.Part
		for i := range 500 {
			tasks = append(tasks, condition.Part{Kind: condition.Task, Name: fmt.Sprint(i), State: condition.Working})
		}
		tasks[499].State = condition.Failed
		tasks[499].Cause = "a secret"
		c.Node(1).AddParts(func() []condition.Part { return tasks })

		scraped := metricsOf(c.Node(1))
		if n := strings.Count(string(scraped), "\nottla_part_failed{"); n > 21 {
			t.Errorf("%d series", n)
		}
		if scraped.value(`ottla_part_failed{kind="task",name="499"}`) != "1" ||
			scraped.value(`ottla_parts{kind="task",state="working"}`) != "499" {
			t.Error("the metrics lack the failed task, or the number of the others")
		}
		if status, text := get(t, c.Net, c.Node(1).HTTPAddr(), restartProbe); text != "ready\n" {
			t.Errorf("with a failed task, the probe is %d: %s", status, text)
		}
	})
}

func TestAFailedCatalogKeepsItsKindOfCondition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newChecked(t, nil)
		c.Node(1).AddParts(func() []condition.Part {
			return []condition.Part{{Kind: condition.Service, Name: "iceberg", State: condition.Failed, Cause: "lost"}}
		})
		if got := lines(health.Problems(c.inspect())); !slices.Equal(got, []string{
			"bad: broker 1: service iceberg: lost",
		}) {
			t.Errorf("health reports %q", got)
		}
		const series = `ottla_node_conditions{condition="catalog_unavailable",level="bad"}`
		if got := metricsOf(c.Node(1)).value(series); got != "1" {
			t.Errorf("%s is %q", series, got)
		}
	})
}

func TestAVoterThatHasJustDiedCountsAsDown(t *testing.T) {
	for _, roles := range []memcluster.Roles{memcluster.Combined, memcluster.Controller} {
		synctest.Test(t, func(t *testing.T) {
			c := &cluster{memcluster.New(t, 0, nil)}
			for id := range int32(3) {
				c.Add(id+1, roles)
			}
			c.Add(4, memcluster.Broker)
			c.Props["controller.quorum.voters"] = c.Voters()
			c.Start(c.Nodes...)
			time.Sleep(time.Second)
			s := c.inspect()
			dead := s.ActiveController%3 + 1
			other := dead%3 + 1
			if found := health.RestartCheck(s, other); len(found) > 0 {
				t.Errorf("%s: without a fault: %v", roles, found)
			}

			c.Node(dead).Kill()
			time.Sleep(500 * time.Millisecond)
			s = c.inspect()
			if found := fmt.Sprint(health.RestartCheck(s, other)); !strings.Contains(found, "would lose its majority") {
				t.Errorf("%s: the obstacles are %s", roles, found)
			}
			if found := fmt.Sprint(health.Problems(s)); !strings.Contains(found, "2 of 3 voters up") {
				t.Errorf("%s: health reports %s", roles, found)
			}
		})
	}
}

func TestAVoterThatOnlyTheCommandCannotReachCountsAsUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newChecked(t, nil)
		hidden := c.Node(c.inspect().ActiveController%3 + 1)
		c.Net.Cut(hidden.Host, memcluster.ClientHost, true)
		if found := fmt.Sprint(health.Problems(c.inspect())); strings.Contains(found, "voters up") {
			t.Errorf("health reports %s", found)
		}
	})
}

func TestNodesStayReadyWhileATopicIsBelowItsMinimumISR(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newChecked(t, map[string]string{"min.insync.replicas": "2"})
		c.create(c.dial("n1:9092"), "a", 1, 3)
		c.create(c.dial("n1:9092"), "b", 2, 3)
		time.Sleep(time.Second)
		c.wantStatuses("/readyz", 200, 200, 200)
		c.Stop(c.Node(3))
		time.Sleep(reportLimit)
		if _, text := get(t, c.Net, c.Node(1).HTTPAddr(), "/readyz"); !strings.Contains(text, "min.insync.replicas") {
			t.Errorf("the body lacks the condition: %s", text)
		}
		for _, probe := range []string{"/readyz", "/readyz?exclude=writes", restartProbe} {
			c.wantStatuses(probe, 200, 200)
		}
		c.wantStatuses("/readyz?check=restrat", 400, 400)

		c.Stop(c.Node(2))
		time.Sleep(reportLimit)
		c.wantStatuses(restartProbe, 200) // without a quorum, but no other node can serve
	})
}

func TestANodeAtItsConnectionLimitIsNotReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{memcluster.Start(t, 1, map[string]string{
			"max.connections": "20", "ottla.http.listener": "n1:8080",
		})}
		release := c.leak("n1:9092", 25)
		time.Sleep(time.Second)
		c.wantStatuses("/readyz", http.StatusServiceUnavailable)
		release()
		time.Sleep(time.Second)
		c.wantStatuses("/readyz", http.StatusOK)
	})
}

func TestTheRestartProbeFailsOnNodesThatAreOutOfSyncButNeverOnAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newChecked(t, map[string]string{"min.insync.replicas": "2", "replica.lag.time.max.ms": "5000"})
		c.create(c.dial("n1:9092"), "t", 1, 2, 3)
		c.produceAll("t", "a")
		c.wantStatuses(restartProbe, 200, 200, 200)
		setSpace := func(space int64, nodes ...*memcluster.Node) {
			for _, m := range nodes {
				m.Disk.SetSpace(space)
			}
			time.Sleep(reportLimit)
		}
		awaitAll := func() {
			wait.Until(t, "all nodes in sync", func() bool {
				return slices.Equal(c.statuses(restartProbe), []int{200, 200, 200})
			})
		}

		setSpace(1, c.Node(3))
		c.wantStatuses(restartProbe, 200, 200, 503)
		c.wantStatuses("/readyz", 200, 200, 200)
		setSpace(1, c.Nodes...)
		c.wantStatuses(restartProbe, 200, 503, 503)
		setSpace(1<<40, c.Nodes...)
		awaitAll()

		for _, other := range []string{"n2", "n3"} {
			c.Net.Cut("n1", other, true)
		}
		time.Sleep(reportLimit)
		c.wantStatuses(restartProbe, 503, 200, 200)
		for _, other := range []string{"n2", "n3"} {
			c.Net.Cut("n1", other, false)
		}
		awaitAll()
	})
}
