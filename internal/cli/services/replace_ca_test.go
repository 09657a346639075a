package services_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/servecmd"
	"ottla.dev/ottla/internal/cli/services"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/wait"
)

// A production is a cluster of `ottla init` whose nodes run in this process, each from a copy of its directory.
type production struct {
	*testing.T
	home      string
	addresses [3]map[string]string // of each node, by the name of a Kafka listener or the property of another
	stops     [3]func()
}

func (p *production) check(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p *production) path(format string, a ...any) string {
	return filepath.Join(p.home, fmt.Sprintf(format, a...))
}

func (p *production) read(format string, a ...any) []byte {
	text, err := os.ReadFile(p.path(format, a...))
	p.check(err)
	return text
}

func (p *production) try(args ...string) (string, error) {
	var out strings.Builder
	if cli.Run(command.Host{Args: args, Out: &out, Err: &out, Services: services.New(convert.Plugins)}) != 0 {
		return "", errors.New(out.String())
	}
	return out.String(), nil
}

func (p *production) run(args ...string) string {
	p.Helper()
	out, err := p.try(args...)
	p.check(err)
	return out
}

func (p *production) free() string {
	addr, err := free.Free()
	p.check(err)
	return addr
}

// install copies a file of some nodes to their hosts.
func (p *production) install(name string, ids ...int) {
	for _, id := range ids {
		to := p.path("host-%d/%s", id, name)
		p.check(os.MkdirAll(filepath.Dir(to), 0o700))
		p.check(os.WriteFile(to+".new", p.read("prod/node-%d/%s", id, name), 0o600))
		p.check(os.Rename(to+".new", to))
	}
}

func newProduction(t *testing.T) *production {
	p := &production{T: t, home: t.TempDir()}
	t.Setenv("HOME", p.home)
	t.Setenv("XDG_CONFIG_HOME", p.home)
	args := []string{"init", p.path("prod")}
	for i := range p.addresses {
		p.addresses[i] = map[string]string{"CLIENT": p.free(), "INTERNAL": p.free(), "CONTROLLER": p.free()}
		args = append(args, p.addresses[i]["CLIENT"])
		for range 6 { // `ottla init` wants nine ports for each node
			p.free()
		}
	}
	p.run(args...)
	for i, addresses := range p.addresses {
		props, err := config.ParseProperties(p.read("prod/node-%d/server.properties", i+1))
		p.check(err)
		for key := range props {
			if strings.HasPrefix(key, "ottla.") && strings.HasSuffix(key, ".listener") {
				addresses[key] = p.free()
			}
		}
	}
	for _, name := range []string{"server.properties", "ca.pem", "node.pem"} {
		p.install(name, 1, 2, 3)
	}
	return p
}

func (p *production) start(id int, set ...string) {
	own := p.addresses[id-1]
	listeners := "CLIENT://" + own["CLIENT"] + ",INTERNAL://" + own["INTERNAL"] + ",CONTROLLER://" + own["CONTROLLER"]
	set = append(set, "listeners="+listeners, "advertised.listeners="+listeners,
		"ottla.iceberg.warehouse=file://"+p.path("warehouse"),
		fmt.Sprintf("controller.quorum.voters=1@%s,2@%s,3@%s",
			p.addresses[0]["CONTROLLER"], p.addresses[1]["CONTROLLER"], p.addresses[2]["CONTROLLER"]))
	for key, address := range own {
		switch {
		case key == string(config.OttlaHTTPListener) || key == string(config.OttlaSQLListener):
			set = append(set, key+"="+address)
		case strings.HasPrefix(key, "ottla."):
			set = append(set, key+"=https://"+address)
		}
	}
	args := []string{p.path("host-%d/server.properties", id), "--quiet"}
	for _, pair := range set {
		args = append(args, "--set", pair)
	}
	serve := servecmd.New(command.Host{Out: io.Discard, Err: io.Discard, Services: services.New(convert.Plugins)})
	serve.SetArgs(args)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := serve.ExecuteContext(ctx); err != nil {
			p.Errorf("node %d: %v", id, err)
		}
	})
	p.stops[id-1] = func() {
		cancel()
		running.Wait()
	}
	p.Cleanup(p.stops[id-1])
}

// dial connects to a listener of any kind.
func dial(listener, address string, client *tls.Config) (*tls.Conn, error) {
	raw, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	raw.SetDeadline(time.Now().Add(time.Minute))
	client = client.Clone()
	client.ServerName = "127.0.0.1"
	if listener == string(config.OttlaSQLListener) {
		client.NextProtos = []string{"postgresql"}
	}
	conn := tls.Client(raw, client)
	if err := conn.Handshake(); err != nil {
		raw.Close()
		return nil, err
	}
	return conn, nil
}

// ask sends a request, because a client of TLS 1.3 learns only from the response that its certificate is rejected.
func ask(conn *tls.Conn) error {
	conn.SetDeadline(time.Now().Add(time.Minute))
	request := kmsg.NewRequestFormatter().AppendRequest(nil, kmsg.NewPtrApiVersionsRequest(), 1)
	if _, err := conn.Write(request); err != nil {
		return err
	}
	_, err := conn.Read(make([]byte, 1<<16))
	return err
}

// awaitListeners waits until every listener of every node has a certificate of the CAs in a file.
func (p *production) awaitListeners(path string) {
	p.Helper()
	client := &tls.Config{RootCAs: p.roots(path)}
	for i, addresses := range p.addresses {
		for listener, address := range addresses {
			wait.For(p, fmt.Sprint(listener, " of node ", i+1), func() error {
				conn, err := dial(listener, address, client)
				if err == nil {
					conn.Close()
				}
				return err
			})
		}
	}
}

func (p *production) roots(path string) *x509.CertPool {
	roots, err := cert.ParseRoots(p.read("%s", path), cert.Setting{})
	p.check(err)
	return roots
}

// failOnConnect fails the test for a connection whose certificate the client rejects, although it would try again.
type failOnConnect struct{ t *testing.T }

func (f failOnConnect) OnBrokerConnect(b kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if errors.As(err, new(*tls.CertificateVerificationError)) {
		f.t.Errorf("connecting to node %d: %v", b.NodeID, err)
	}
}

// roundTrip writes a record with one new client, and reads it with another.
func (p *production) roundTrip(number int) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	open := func(opts ...kgo.Opt) (*kgo.Client, error) {
		cluster := command.Cluster{
			Servers: p.addresses[number%3]["CLIENT"], Config: p.path("shop.properties"), Timeout: time.Minute,
		}
		return cluster.Client(append(opts, kgo.WithHooks(failOnConnect{p.T}))...)
	}
	producer, err := open(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	defer producer.Close()
	sent := &kgo.Record{Topic: "orders", Partition: int32(number % 3), Value: []byte(strconv.Itoa(number))}
	if err := producer.ProduceSync(ctx, sent).FirstErr(); err != nil {
		return err
	}
	consumer, err := open(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
		"orders": {sent.Partition: kgo.NewOffset().At(sent.Offset)},
	}))
	if err != nil {
		return err
	}
	defer consumer.Close()
	fetches := consumer.PollFetches(ctx)
	if got := fetches.Records(); len(got) != 1 || string(got[0].Value) != string(sent.Value) {
		return fmt.Errorf("got %d records, and the error %v", len(got), fetches.Err())
	}
	return nil
}

// startShop runs an application until stop. progress waits until it has used all nodes again.
func (p *production) startShop() (progress, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var trips atomic.Int64
	var running sync.WaitGroup
	running.Go(func() {
		for retry.Sleep(ctx, 100*time.Millisecond) == nil {
			if err := p.roundTrip(int(trips.Add(1))); err != nil {
				p.Errorf("the application has failed: %v", err)
			}
		}
	})
	progress = func() {
		goal := trips.Load() + 4
		wait.Until(p, "the application goes on", func() bool { return trips.Load() >= goal })
	}
	return progress, func() {
		cancel()
		running.Wait()
	}
}

// awaitServices uses the services of node 2 through new connections. They are clients of the cluster in turn.
func (p *production) awaitServices() {
	p.Helper()
	props, err := config.ParseProperties(p.read("prod/admin.properties"))
	p.check(err)
	login, err := config.ParseJAAS(props["sasl.jaas.config"])
	p.check(err)
	secure := &tls.Config{RootCAs: p.roots("prod/prometheus/ca.pem")}
	web := http.Client{Transport: &http.Transport{TLSClientConfig: secure, DisableKeepAlives: true}}
	for service, path := range map[string]string{
		"http": "/metrics", "registry": "/subjects", "connect": "/connectors", "rest": "/topics",
	} {
		wait.For(p, service, func() error {
			resp, err := web.Get("https://admin:" + login.Options["password"] + "@" +
				p.addresses[1]["ottla."+service+".listener"] + path)
			if err != nil {
				return err
			}
			resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				return errors.New(resp.Status)
			}
			return nil
		})
	}
}

func (p *production) stage(stage string) (string, error) {
	return p.try("init", p.path("prod"), "--replace-ca", stage, p.path("shop.properties"))
}

func (p *production) takeStage(stage string) {
	p.Helper()
	wait.For(p, "the stage "+stage, func() error {
		_, err := p.stage(stage)
		return err
	})
}

func (p *production) refusesStage(stage string, want ...string) {
	p.Helper()
	_, err := p.stage(stage)
	for _, text := range want {
		if err == nil || !strings.Contains(err.Error(), text) {
			p.Fatalf("%s: got the error %v, want one with %q", stage, err, text)
		}
	}
}

func TestTheCAIsReplacedWithoutAFailedClient(t *testing.T) {
	p := newProduction(t)
	p.check(os.WriteFile(p.path("prod/node-3/services.properties"), p.read("prod/admin.properties"), 0o600))
	p.install("services.properties", 3)
	ownLogin := "ottla.sql.config=" + p.path("host-3/services.properties")
	p.start(1)
	p.start(2)
	p.start(3, ownLogin)
	p.awaitListeners("prod/ca.pem")
	p.run("topic", "create", "orders", "--partitions", "3")
	p.run("app", "create", "shop", "--produce", "orders", "--consume", "orders", "--file", p.path("shop.properties"))
	leaked, err := tls.X509KeyPair(p.read("prod/node-1/node.pem"), p.read("prod/node-1/node.pem"))
	p.check(err)
	leaked.Certificate = leaked.Certificate[:1] // without the CA

	p.takeStage("trust")
	p.install("ca.pem", 1, 3)
	p.refusesStage("issue", "node 3 (service sql)", "node 2 (listener CLIENT, listener CONTROLLER, listener INTERNAL, "+
		"service connect, service iceberg, service registry, service sql)")
	p.install("services.properties", 3)
	p.stops[2]()
	p.start(3, ownLogin)
	p.awaitListeners("prod/ca.pem")
	progress, stop := p.startShop()
	defer stop()
	progress()
	p.install("ca.pem", 2)

	p.takeStage("issue")
	p.install("node.pem", 1, 2)
	p.refusesStage("drop", "node 3 (listener CLIENT, listener CONTROLLER, listener INTERNAL) has a certificate")
	progress()
	p.install("node.pem", 3)
	p.awaitListeners("prod/new-ca.pem")

	oldNode := &tls.Config{
		RootCAs:              p.roots("prod/ca.pem"),
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &leaked, nil },
	}
	asOldNode := func() (accepted []*tls.Conn) {
		for _, addresses := range p.addresses {
			for _, listener := range []string{"INTERNAL", "CONTROLLER"} {
				conn, err := dial(listener, addresses[listener], oldNode)
				p.check(err)
				t.Cleanup(func() { conn.Close() })
				if ask(conn) == nil {
					accepted = append(accepted, conn)
				}
			}
		}
		return accepted
	}
	open := asOldNode()
	if len(open) != 6 {
		t.Fatalf("%d of 6 listeners accept the old CA before the last stage", len(open))
	}

	p.takeStage("drop")
	for _, conn := range open {
		wait.Until(t, "a connection of the old CA is closed", func() bool { return ask(conn) != nil })
	}
	if accepted := asOldNode(); len(accepted) > 0 {
		t.Errorf("%d listeners accept the old CA", len(accepted))
	}
	progress()
	p.install("ca.pem", 1, 2, 3)
	wait.For(t, "only the service with its own file trusts the old CA", func() error {
		out, err := p.stage("drop")
		if err == nil && !strings.Contains(out, "truststore of:\n  node 3 (service sql)\n\n") {
			return errors.New(out)
		}
		return err
	})
	progress()
	p.awaitServices()
	wait.For(t, "the cluster is healthy", func() error {
		_, err := p.try("cluster", "health")
		return err
	})
}
