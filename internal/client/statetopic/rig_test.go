package statetopic_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// A rig is a cluster that starts as one node, and what the instances of a service have told their users.
type rig struct {
	*memcluster.Cluster
	service   service
	registry  map[string]string // its properties
	warehouse string
	seed      string
	// loseCommit makes the response to the next EndTxn request fail.
	loseCommit atomic.Bool

	mu       sync.Mutex
	reported strings.Builder
}

// forEach runs a case for each service, in fake time.
func forEach(t *testing.T, props memcluster.Props, test func(*testing.T, *rig)) {
	for _, s := range services() {
		t.Run(s.name, func(t *testing.T) { runWith(t, s, props, test) })
	}
}

func runWith(t *testing.T, s service, props memcluster.Props, test func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		all := memcluster.Props{"transaction.state.log.num.partitions": "1", "offsets.topic.num.partitions": "1"}
		maps.Copy(all, props)
		c := memcluster.Start(t, 1, all)
		test(t, &rig{Cluster: c, service: s, warehouse: t.TempDir(), seed: c.Nodes[0].BrokerAddr()})
	})
}

// settle lets enough fake time pass for every instance to have checked its topic.
func settle() { time.Sleep(15 * time.Second) }

// propagate lets a record reach its readers, but is too short for an instance to check its topic.
func propagate() { time.Sleep(time.Second) }

func (r *rig) must(err error) {
	r.T.Helper()
	if err != nil {
		r.T.Fatal(err)
	}
}

func (r *rig) options() []kgo.Opt {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := r.Net.Dialer(memcluster.ClientHost)(ctx, network, address)
		return &lossyConn{Conn: conn, rig: r}, err
	}
	return []kgo.Opt{kgo.SeedBrokers(r.seed), kgo.Dialer(dial), kgo.DisableClientMetrics()}
}

// A lossyConn can hide that a commit has succeeded. A client gets such an error if it repeats the request after a lost
// response, and another instance has taken the transactional ID by then.
type lossyConn struct {
	net.Conn
	rig *rig
	// untilCode is the number of bytes up to the end of the error code that is to be replaced.
	untilCode atomic.Int32
}

func (c *lossyConn) Write(request []byte) (int, error) {
	const (
		keyAt   = 4
		codeEnd = 15 // after the size, the correlation ID, the header's tags, the throttle time and the code
	)
	if kmsg.Key(binary.BigEndian.Uint16(request[keyAt:])) == kmsg.EndTxn && c.rig.loseCommit.Swap(false) {
		c.untilCode.Store(codeEnd)
	}
	return c.Conn.Write(request)
}

func (c *lossyConn) Read(response []byte) (int, error) {
	n, err := c.Conn.Read(response)
	if left := int(c.untilCode.Load()); left > 0 {
		if left <= n {
			response[left-1] = byte(kerr.ProducerFenced.Code)
		}
		c.untilCode.Add(int32(-n))
	}
	return n, err
}

// Write receives the services' log.
func (r *rig) Write(text []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reported.Write(text)
}

func (r *rig) log() *slog.Logger {
	return slog.New(slog.NewTextHandler(r, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func (r *rig) note(err error) {
	if err != nil {
		fmt.Fprintln(r, err)
	}
}

// takeReports returns the errors and warnings since the last call.
func (r *rig) takeReports() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer r.reported.Reset()
	return r.reported.String()
}

// awaitReport calls use until its error, a warning or the log has had a text.
func (r *rig) awaitReport(want string, use func() error) {
	r.T.Helper()
	var all string
	wait.For(r.T, "a report of "+want, func() error {
		r.note(use())
		all += r.takeReports()
		if !strings.Contains(all, want) {
			return fmt.Errorf("the reports are %q", all)
		}
		return nil
	})
}

// start starts an instance and adds items.
func (r *rig) start(names ...string) instance {
	r.T.Helper()
	opened, err := r.open()
	r.must(err)
	for _, name := range names {
		r.must(opened.add(name))
	}
	return opened
}

func (r *rig) expectItems(in instance, names ...string) {
	r.T.Helper()
	listed, err := in.list()
	r.must(err)
	for _, name := range names {
		if !strings.Contains(listed, name) {
			r.T.Errorf("%s lacks %s", listed, name)
		}
	}
}

// diagnosis returns what `ottla doctor` prints.
func (r *rig) diagnosis() string {
	r.T.Helper()
	cl := r.Client()
	defer cl.Close()
	doctor := admin.New(cl, admin.Options{})
	cluster, err := doctor.InspectCluster(r.Context())
	r.must(err)
	problems, err := health.Diagnose(r.Context(), doctor, cluster, time.Millisecond)
	r.must(err)
	return fmt.Sprint(problems)
}

func (r *rig) expectDiagnosis(want string) {
	r.T.Helper()
	if got := r.diagnosis(); !strings.Contains(got, want) {
		r.T.Errorf("the doctor finds %s, want %s", got, want)
	}
}

// awaitISR waits until a topic has that many in-sync replicas.
func (r *rig) awaitISR(topic string, n int) {
	r.T.Helper()
	wait.For(r.T, "the replicas of "+topic, func() error {
		if isr := r.Nodes[0].ISR(topic, 0); len(isr) != n {
			return fmt.Errorf("they are %v, want %d", isr, n)
		}
		return nil
	})
}

func (r *rig) set(name, value string) {
	r.T.Helper()
	change := []kadm.AlterConfig{{Name: name, Value: &value}}
	altered, err := r.Admin().AlterTopicConfigs(r.Context(), change, r.service.topic)
	r.must(err)
	r.must(altered[0].Err)
	time.Sleep(time.Second) // until the brokers know it
}

func (r *rig) end() int64 {
	r.T.Helper()
	ends, err := r.Admin().ListEndOffsets(r.Context(), r.service.topic)
	r.must(errors.Join(err, ends.Error()))
	return ends[r.service.topic][0].Offset
}

func (r *rig) deleteBefore(offset int64) {
	r.T.Helper()
	r.set("cleanup.policy", "delete")
	var before kadm.Offsets
	before.AddOffset(r.service.topic, 0, offset, -1)
	deleted, err := r.Admin().DeleteRecords(r.Context(), before)
	r.must(errors.Join(err, deleted.Error()))
	r.set("cleanup.policy", "compact")
}

func (r *rig) deleteTopic() {
	r.T.Helper()
	_, err := r.Admin().DeleteTopic(r.Context(), r.service.topic)
	r.must(err)
}

// allow adds an ACL. The first one of a resource ends the access to all other operations.
func (r *rig) allow(acl *kadm.ACLBuilder, op kadm.ACLOperation) (repair func()) {
	acl = acl.Allow("User:ANONYMOUS").AllowHosts("*").Operations(op).ResourcePatternType(kadm.ACLPatternLiteral)
	_, err := r.Admin().CreateACLs(r.Context(), acl)
	r.must(err)
	time.Sleep(time.Second) // until the brokers know it
	return func() {
		_, err := r.Admin().DeleteACLs(r.Context(), acl)
		r.must(err)
	}
}
