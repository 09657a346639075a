//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// An authority takes the place of cert-manager.
type authority struct{ *cert.CA }

func newAuthority(t *testing.T) authority {
	t.Helper()
	ca, err := cert.NewCA("test CA", time.Now(), time.Hour)
	check(t, err)
	return authority{ca}
}

func (a authority) pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(a.Certificate)
	return pool
}

// secret returns the content of a TLS Secret for the hosts.
func (a authority) secret(t *testing.T, hosts ...string) files {
	t.Helper()
	text, err := a.Issue(pkix.Name{CommonName: "node"}, hosts, time.Now(), time.Hour)
	check(t, err)
	key, chain := pem.Decode(text)
	return files{"tls.key": pem.EncodeToMemory(key), "tls.crt": chain, "ca.crt": a.CertificatePEM()}
}

// awkwardPassword returns a password with all that is special in JAAS, properties files, YAML and shells.
func awkwardPassword(seed string) string { return seed + ` "a" 'b' \n\;,=:#&${env:HOME} $(id) é\` }

// A deployment is the chart with all features, run as processes.
type deployment struct {
	*chart
	engine    *engine
	ca        authority
	s3        testbed.S3
	pods      []*container
	jobRunner *container
}

func TestChartProduction(t *testing.T) {
	slowReleaseTest(t)
	d := deploy(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"external clients", d.testExternalClients},
		{"services", d.testServices},
		{"tiered storage", d.testTieredStorage},
		{"certificate renewal", d.testCertificateRenewal},
		{"user password rotation", d.testUserRotation},
	} {
		if !t.Run(step.name, step.run) {
			return
		}
	}
	d.testNodeRotation(t) // not a subtest, because the restarted pods stop with the test that started them
}

func deploy(t *testing.T) *deployment {
	t.Helper()
	d := &deployment{chart: render(t, productionValues(t)), ca: newAuthority(t), s3: testbed.StartS3(t)}
	d.engine = newEngine(t, append(d.hosts(d.set.Replicas), "job"))
	d.engine.aliases = map[string]int{}
	for name, s := range d.services {
		d.engine.aliases[serviceHost(name)] = d.endpoints(s)[0]
	}
	d.serveS3(t)

	passwords := files{}
	for _, user := range []string{"node", "admin", "alice", "connect", "registry", "sql", "metrics"} {
		passwords[user] = []byte(awkwardPassword(user) + "\n") // as in a file that echo wrote
	}
	d.secrets = map[string]files{
		"passwords": passwords,
		"billing":   {"password": []byte(awkwardPassword("billing"))},
		"bucket":    {"AWS_ACCESS_KEY_ID": []byte(d.s3.AccessKey), "AWS_SECRET_ACCESS_KEY": []byte(d.s3.SecretKey)},
	}
	d.issueCertificate(t)

	// With helm install --wait, the jobs start only when the pods are ready, which they must be without any user.
	d.pods = d.startPods(t, d.engine)
	d.jobRunner = d.engine.create(t, d.set.Replicas)
	d.runJobs(t)
	return d
}

// serveS3 makes the S3 server reachable at the endpoint of the values.
func (d *deployment) serveS3(t *testing.T) {
	t.Helper()
	d.s3.MakeBucket(t, "events")
	target, err := url.Parse(d.s3.URL)
	check(t, err)
	var listener net.Listener
	check(t, d.engine.bridge.do(func() (err error) {
		listener, err = net.Listen("tcp", "10.77.0.1:9000")
		return err
	}))
	server := &http.Server{Handler: httputil.NewSingleHostReverseProxy(target)}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
}

// issueCertificate fills the Secret that the chart's Certificate requests.
func (d *deployment) issueCertificate(t *testing.T, moreNames ...string) {
	t.Helper()
	var request struct {
		SecretName string
		DNSNames   []string
	}
	check(t, json.Unmarshal(d.spec(t, "Certificate"), &request))
	d.secrets[request.SecretName] = d.ca.secret(t, append(request.DNSNames, moreNames...)...)
}

func (d *deployment) runJobs(t *testing.T) {
	t.Helper()
	for _, name := range []string{"users", "apply"} {
		out, err := d.runJob(t, d.jobRunner, name)
		check(t, err)
		if strings.Contains(out, "${env:HOME}") {
			t.Errorf("the job %s prints a password:\n%s", name, out)
		}
	}
}

// dialService connects to a pod that a Service selects.
func (d *deployment) dialService(ctx context.Context, name string) (net.Conn, error) {
	s, ok := d.services[d.name+"-"+name]
	if !ok {
		return nil, fmt.Errorf("there is no Service %s", name)
	}
	addr := fmt.Sprint(containerIP(d.endpoints(s)[0]), ":", d.port(s.Ports[0].TargetPort))
	return d.engine.bridge.dial(ctx, "tcp", addr)
}

// dialExternal connects as a client outside Kubernetes, which reaches only the load balancers.
func (d *deployment) dialExternal(ctx context.Context, _, addr string) (net.Conn, error) {
	name, ok := map[string]string{
		"kafka.example.com:9094":   "external",
		"kafka-0.example.com:9094": "broker-0",
		"kafka-1.example.com:9094": "broker-1",
		"kafka-2.example.com:9094": "broker-2",
	}[addr]
	if !ok {
		return nil, fmt.Errorf("%s is not reachable outside Kubernetes", addr)
	}
	conn, err := d.dialService(ctx, name)
	if err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(addr)
	return tls.Client(conn, &tls.Config{RootCAs: d.ca.pool(), ServerName: host}), nil
}

func (d *deployment) externalClient(t *testing.T, user, password string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(
		opts,
		kgo.SeedBrokers("kafka.example.com:9094"),
		kgo.Dialer(d.dialExternal),
		kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism()),
		kgo.MetadataMinAge(100*time.Millisecond),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
	)...)
	check(t, err)
	t.Cleanup(client.Close)
	return client
}

const orderCount = 6

func (d *deployment) testExternalClients(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), pollTimeout)
	defer cancel()
	billing := d.externalClient(t, "billing", awkwardPassword("billing"), kgo.ConsumeTopics("orders"))
	for i := range orderCount {
		check(t, billing.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: fmt.Append(nil, i)}).FirstErr())
	}
	consumeNumbers(ctx, t, billing, orderCount)

	brokers, err := kadm.NewClient(billing).ListBrokers(ctx)
	check(t, err)
	for _, b := range brokers {
		if b.Rack == nil || *b.Rack != zoneOf(b.NodeID) {
			t.Errorf("broker %d is not in the rack %s: %+v", b.NodeID, zoneOf(b.NodeID), b)
		}
	}

	alice := d.externalClient(t, "alice", awkwardPassword("alice"))
	topics, err := kadm.NewClient(alice).ListTopics(ctx, "orders")
	if !errors.Is(errors.Join(err, topics.Error()), kerr.TopicAuthorizationFailed) {
		t.Errorf("a user without ACLs: got %v, %v", topics, err)
	}
	err = d.externalClient(t, "node", awkwardPassword("node")).Ping(ctx)
	if !errors.Is(err, kerr.SaslAuthenticationFailed) {
		t.Errorf("the nodes' user on the external listener: got %v", err)
	}
}

// get requests a path of a Service over HTTPS, and returns the status.
func (d *deployment) get(t *testing.T, name, path, user string) int {
	t.Helper()
	transport := &http.Transport{
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return d.dialService(ctx, name) },
		TLSClientConfig:   &tls.Config{RootCAs: d.ca.pool()},
		DisableKeepAlives: true,
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+d.name+"-"+name+path, nil)
	check(t, err)
	if user != "" {
		req.SetBasicAuth(user, awkwardPassword(user))
	}
	resp, err := transport.RoundTrip(req)
	check(t, err)
	check(t, resp.Body.Close())
	return resp.StatusCode
}

func (d *deployment) testServices(t *testing.T) {
	for _, tc := range []struct {
		service, path, user string
		want                int
	}{
		{"console", "/login", "", http.StatusOK},
		{"console", "/topics", "", http.StatusSeeOther},
		{"connect", "/connectors", "admin", http.StatusOK},
		{"connect", "/connectors", "", http.StatusUnauthorized},
		{"registry", "/subjects/prices-value/versions/1", "admin", http.StatusOK},
		{"registry", "/subjects/prices-value/versions/1", "alice", http.StatusForbidden},
		{"iceberg", "/v1/namespaces", "alice", http.StatusOK},
		{"iceberg", "/v1/namespaces", "", http.StatusUnauthorized},
		{"rest", "/topics", "alice", http.StatusOK},
		{"rest", "/topics", "", http.StatusUnauthorized},
		{"registry", "/subjects", "", http.StatusUnauthorized},
	} {
		wait.For(t, fmt.Sprintf("%+v", tc), func() error {
			got := d.get(t, tc.service, tc.path, tc.user)
			if got == http.StatusServiceUnavailable { // the service waited for its user
				return errors.New("unavailable")
			}
			if got != tc.want {
				t.Errorf("%+v: got status %d", tc, got)
			}
			return nil
		})
	}

	cfg, err := pgx.ParseConfig("postgres://billing@127.0.0.1/ottla?sslmode=require")
	check(t, err)
	cfg.Password = awkwardPassword("billing")
	cfg.TLSConfig = &tls.Config{RootCAs: d.ca.pool(), ServerName: d.name + "-sql"}
	cfg.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) { return d.dialService(ctx, "sql") }
	conn, err := pgx.ConnectConfig(t.Context(), cfg)
	check(t, err)
	defer conn.Close(t.Context())
	var count int
	check(t, conn.QueryRow(t.Context(), "SELECT count(*) FROM orders").Scan(&count))
	if count != orderCount {
		t.Errorf("SQL counts %d orders, want %d", count, orderCount)
	}

	// kubectl exec needs no flags.
	d.pods[0].mustExec(t, "", "/ottla", "cluster", "status")
}

func (d *deployment) testTieredStorage(t *testing.T) {
	wait.For(t, "a segment in the bucket", func() error {
		pattern := filepath.Join(d.s3.Dir, "events", "prod")
		for range 8 {
			pattern = filepath.Join(pattern, "*")
			if found, _ := filepath.Glob(pattern + ".log"); len(found) > 0 {
				return nil
			}
		}
		return errors.New("there is none")
	})
}

func (d *deployment) testCertificateRenewal(t *testing.T) {
	const added = "renewed.example.com"
	d.issueCertificate(t, added)
	for _, pod := range d.pods {
		d.apply(t, pod) // the kubelet updates the volumes of a running pod
	}
	for _, name := range []string{"broker-0", "broker-1", "broker-2", "console", "connect", "registry", "iceberg"} {
		wait.For(t, "the new certificate of "+name, func() error {
			conn, err := d.dialService(t.Context(), name)
			check(t, err)
			defer conn.Close()
			return tls.Client(conn, &tls.Config{RootCAs: d.ca.pool(), ServerName: added}).Handshake()
		})
	}
}

func (d *deployment) testUserRotation(t *testing.T) {
	d.secrets["passwords"]["admin"] = []byte(awkwardPassword("new"))
	d.runJobs(t)
	wait.For(t, "the old password to fail", func() error {
		err := d.externalClient(t, "admin", awkwardPassword("admin")).Ping(t.Context())
		if !errors.Is(err, kerr.SaslAuthenticationFailed) {
			return fmt.Errorf("got %v", err)
		}
		return nil
	})
	check(t, d.externalClient(t, "admin", awkwardPassword("new")).Ping(t.Context()))
}

// testNodeRotation replaces the nodes' user in three rolling updates, under a producer.
func (d *deployment) testNodeRotation(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*pollTimeout)
	defer cancel()
	client := d.externalClient(t, "admin", awkwardPassword("new"))
	_, err := kadm.NewClient(client).CreateTopic(ctx, 3, -1, nil, "events")
	check(t, err)
	finish := produceNumbers(ctx, client, "events")

	d.secrets["passwords"]["node2"] = []byte(awkwardPassword("node2"))
	for _, users := range []string{"[node, node2]", "[node2, node]", "[node2]"} {
		next := render(t, productionValues(t), "auth: {nodeUsers: "+users+"}")
		next.secrets = d.secrets
		next.update(t, d.engine, d.pods)
		_, err := next.runJob(t, d.jobRunner, "users")
		check(t, err)
	}
	acknowledged, err := finish()
	check(t, err)
	consumer := d.externalClient(t, "admin", awkwardPassword("new"), kgo.ConsumeTopics("events"))
	consumeNumbers(ctx, t, consumer, acknowledged)
}

// This test adds node ports and the services to a running cluster without security.
func TestChartAddsFeaturesToARunningCluster(t *testing.T) {
	slowReleaseTest(t)
	c := render(t, openValues)
	e := newEngine(t, append(c.hosts(3), "job"))
	pods := c.startPods(t, e)

	c = render(t, `
external: {enabled: true, type: NodePort, allowUnauthenticated: true}
rack: {enabled: true}
console: {enabled: true}
connect: {enabled: true}
registry: {enabled: true}
rest: {enabled: true}
sql: {enabled: true}
apply: {resources: {topics: [{name: orders, partitions: 6}]}}
`)
	c.update(t, e, pods)
	_, err := c.runJob(t, e.create(t, 3), "apply")
	check(t, err)

	e.published = map[string]string{}
	var seeds []string
	for name, s := range c.services {
		if s.Ports[0].NodePort == 0 {
			continue
		}
		pod := pods[c.endpoints(s)[0]]
		addr := fmt.Sprint(hostIP(pod.id), ":", s.Ports[0].NodePort)
		e.published[addr] = fmt.Sprint(pod.ip, ":", c.port(s.Ports[0].TargetPort))
		if name == c.name+"-external" {
			seeds = append(seeds, addr)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), pollTimeout)
	defer cancel()
	client := e.client(t, seeds, kgo.ConsumeTopics("orders"), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	for i := range orderCount {
		check(t, client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: fmt.Append(nil, i)}).FirstErr())
	}
	consumeNumbers(ctx, t, client, orderCount)

	// The pods do not reach the external addresses, so the console must not use them.
	for _, page := range []string{":8080/topics/orders", ":8081/subjects", ":8082/topics", ":8083/connectors"} {
		wait.For(t, page, func() error { return httpGet(e.bridge, "http://"+pods[0].ip+page) })
	}
}

// This test turns on TLS, and then passwords, by restarting all pods together.
func TestChartSecuresAnExistingCluster(t *testing.T) {
	slowReleaseTest(t)
	c := render(t, openValues)
	e := newEngine(t, append(c.hosts(3), "job"))
	pods := c.startPods(t, e)
	runner := e.create(t, 3)
	pods[0].mustExec(t, "", "/ottla", "topic", "create", "orders")
	pods[0].mustExec(t, "an order\n", "/ottla", "produce", "orders")

	ca := newAuthority(t)
	public := newAuthority(t)
	secrets := map[string]files{
		"mine":      ca.secret(t, c.hosts(3)...),
		"public":    public.secret(t, "kafka-0.example.com"),
		"passwords": {"node": []byte("a"), "admin": []byte("b"), "connect": []byte("c"), "registry": []byte("d")},
	}
	const encrypted = `
tls: {enabled: true, secret: mine}
external: {enabled: true, host: "kafka-{id}.example.com", tlsSecret: public, allowUnauthenticated: true}
connect: {enabled: true}
registry: {enabled: true}
`
	for _, auth := range []string{"", "auth: {enabled: true, secret: passwords}"} {
		c = render(t, encrypted+auth)
		c.secrets = secrets
		for _, pod := range pods {
			stopCleanly(t, pod.process, pod.grace)
		}
		for _, pod := range pods {
			c.apply(t, pod)
			pod.run(t)
		}
		c.awaitReady(t, e, pods...)
		if auth != "" {
			_, err := c.runJob(t, runner, "users")
			check(t, err)
		}
		wait.For(t, "the record", func() error {
			out, err := pods[0].exec("", "/ottla", "consume", "orders", "--end")
			if err == nil {
				contains(t, "the topic", out, "an order\n")
			}
			return err
		})

		conn, err := e.bridge.dial(t.Context(), "tcp", fmt.Sprint(pods[0].ip, ":", c.port("external")))
		check(t, err)
		check(t, tls.Client(conn, &tls.Config{RootCAs: public.pool(), ServerName: "kafka-0.example.com"}).Handshake())
		check(t, conn.Close())
	}
}
