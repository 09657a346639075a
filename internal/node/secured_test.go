package node_test

import (
	"context"
	"crypto/tls"
	"crypto/x509/pkix"
	"fmt"
	"maps"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// setInternalListeners configures separate inter-broker and controller listeners with the given
// protocol. Clients use PLAINTEXT, so that the tests exercise only the connections between nodes.
func setInternalListeners(m *memcluster.Node, protocol string, more map[string]string) {
	m.Props = map[string]string{
		"listeners":                      fmt.Sprintf("PLAINTEXT://%[1]s:9092,BROKERS://%[1]s:9094,CONTROLLER://%[1]s:9093", m.Host),
		"advertised.listeners":           fmt.Sprintf("PLAINTEXT://%[1]s:9092,BROKERS://%[1]s:9094", m.Host),
		"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,BROKERS:" + protocol + ",CONTROLLER:" + protocol,
		"inter.broker.listener.name":     "BROKERS",
	}
	maps.Copy(m.Props, more)
}

// certify writes a node's key and chain, and its CA's certificate, to its disk.
func certify(m *memcluster.Node, ca *cert.CA) {
	m.Cluster.T.Helper()
	pem, err := ca.Issue(pkix.Name{CommonName: "node"}, []string{m.Host}, time.Now(), time.Hour)
	if err != nil {
		m.Cluster.T.Fatal(err)
	}
	writeSecret(m, "/tls/node.pem", pem)
}

func writeSecret(m *memcluster.Node, name string, b []byte) {
	m.Cluster.T.Helper()
	if err := m.Disk.MkdirAll("/tls", 0o755); err != nil {
		m.Cluster.T.Fatal(err)
	}
	if err := vfs.WriteFileSync(m.Disk, name, b, 0o600); err != nil {
		m.Cluster.T.Fatal(err)
	}
	if err := m.Disk.SyncDir("/tls"); err != nil {
		m.Cluster.T.Fatal(err)
	}
	if err := m.Disk.SyncDir("/"); err != nil {
		m.Cluster.T.Fatal(err)
	}
}

func newCA(t *testing.T) *cert.CA {
	t.Helper()
	ca, err := cert.NewCA("the cluster's CA", time.Now(), 24*time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

var mutualTLS = map[string]string{
	"ssl.keystore.type":       "PEM",
	"ssl.keystore.location":   "/tls/node.pem",
	"ssl.truststore.type":     "PEM",
	"ssl.truststore.location": "/tls/ca.pem",
	"ssl.client.auth":         "required",
}

// checkFailover produces, kills the leader, produces again and restarts the old leader.
func (c *cluster) checkFailover() {
	c.T.Helper()
	c.replicated("r", "min.insync.replicas", "2")
	want := 0
	for range 5 {
		c.produceAll("r", fmt.Sprint(want))
		want++
	}
	lead := c.Leader("r", 0)
	wait.Until(c.T, "all in sync", func() bool { return len(lead.ISR("r", 0)) == 3 })
	lead.Kill()
	c.produceAll("r", fmt.Sprint(want))
	next := c.Leader("r", 0)
	if got := recordsOf(next, "r"); len(got) < want+1 {
		c.T.Fatalf("%d records: %v", len(got), got)
	}
	c.Start(lead)
	wait.Until(c.T, "all in sync again", func() bool { return len(next.ISR("r", 0)) == 3 })
}

// setCertified configures the node to connect to other nodes with the given protocol over mutual TLS.
func setCertified(m *memcluster.Node, ca *cert.CA, protocol string) {
	certify(m, ca)
	writeSecret(m, "/tls/ca.pem", ca.CertificatePEM())
	setInternalListeners(m, protocol, mutualTLS)
}

func TestNodesConnectWithMutualTLS(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ca := newCA(t)
		c := newClusterOf(t, 3, nil, func(m *memcluster.Node) {
			setCertified(m, ca, "SSL")
		})
		c.checkFailover()
	})
}

func TestNodesAuthenticateWithSCRAM(t *testing.T) {
	suite.Bulk(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ca := newCA(t)
		login := scramModule + ` required username="node" password="node-secret";`
		c := newClusterOf(t, 3, nil, func(m *memcluster.Node) {
			setCertified(m, ca, "SASL_SSL")
			maps.Copy(m.Props, map[string]string{
				"ssl.principal.mapping.rules":                             "RULE:^CN=nobody$/x/", // the principal comes from SASL, not from the certificate
				"sasl.enabled.mechanisms":                                 config.ScramSHA512,
				"sasl.mechanism.inter.broker.protocol":                    config.ScramSHA512,
				"sasl.mechanism.controller.protocol":                      config.ScramSHA512,
				"listener.name.brokers.scram-sha-512.sasl.jaas.config":    login,
				"listener.name.controller.scram-sha-512.sasl.jaas.config": login,
			})
		})
		clientOf(c.Nodes[0]).addUser(config.ScramSHA512, "node", "node-secret", 4096)
		c.checkFailover()
	})
}

// load produces records sequentially until stop is called, which returns the number acknowledged.
// Nodes may be restarted meanwhile, because load uses only their addresses.
func (c *cluster) load(topic string) (stop func() int) {
	c.T.Helper()
	var addrs []string
	for _, m := range c.Nodes {
		addrs = append(addrs, m.Addr("PLAINTEXT"))
	}
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return c.Net.Dial(ctx, "10.0.0.1", addr) }
	// acks reports whether the node at an address acknowledges a record.
	acks := func(ctx context.Context, addr, value string) bool {
		cl, err := wire.Dial(ctx, dial, addr, wire.ClientConfig{ClientID: "test"})
		if err != nil {
			return false
		}
		defer cl.Close()
		resp, err := client{c.T, cl}.try(produceRequest(topic, [16]byte{}, -1, build(plain(), value)), 12)
		return err == nil && resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode == 0
	}
	ctx, cancel := context.WithCancel(context.Background())
	acked := make(chan int, 1)
	go func() {
		n := 0
		for at := 0; ctx.Err() == nil; {
			if acks(ctx, addrs[at], fmt.Sprint(n)) {
				n++
				continue
			}
			at = (at + 1) % len(addrs)
			time.Sleep(time.Millisecond) // there may briefly be no leader
		}
		acked <- n
	}()
	return func() int {
		cancel()
		return <-acked
	}
}

// wantAcked checks that the log has all acknowledged records in order. A retried record may appear
// twice.
func (c *cluster) wantAcked(topic string, acked int) {
	c.T.Helper()
	next := 0
	for _, v := range c.readFromLeader(topic) {
		if v == fmt.Sprint(next) {
			next++
		}
	}
	if next < acked {
		c.T.Errorf("record %d of %d acked ones is missing", next, acked)
	}
}

// serialOf returns the serial number of the certificate that a listener presents.
func serialOf(m *memcluster.Node, listener string) string {
	m.Cluster.T.Helper()
	nc, err := m.Cluster.Net.Dial(context.Background(), "10.0.0.1", m.Addr(listener))
	if err != nil {
		m.Cluster.T.Fatal(err)
	}
	defer nc.Close()
	tc := tls.Client(nc, &tls.Config{InsecureSkipVerify: true})
	_ = tc.Handshake() // fails for lack of a client certificate, after the server has presented its own
	if certs := tc.ConnectionState().PeerCertificates; len(certs) > 0 {
		return certs[0].SerialNumber.String()
	}
	return ""
}

func TestCertificatesAndTheirCAAreRenewedUnderLoad(t *testing.T) {
	t.Parallel()
	old := newCA(t)
	next := newCA(t)
	c := newClusterOf(t, 3, nil, func(m *memcluster.Node) {
		certify(m, old)
		writeSecret(m, "/tls/ca.pem", old.CertificatePEM())
		setInternalListeners(m, "SSL", mutualTLS)
	})
	c.replicated("r", "min.insync.replicas", "2")
	stop := c.load("r")
	both := append(old.CertificatePEM(), next.CertificatePEM()...)
	for _, m := range c.Nodes {
		writeSecret(m, "/tls/ca.pem", both)
	}
	was := make(map[*memcluster.Node]string)
	for _, m := range c.Nodes {
		was[m] = serialOf(m, "BROKERS")
		wait.Until(c.T, "trust in the new CA", func() bool { return trusts(m, next) })
	}
	for _, m := range c.Nodes {
		certify(m, next)
	}
	for _, m := range c.Nodes {
		wait.Until(c.T, "the new certificate", func() bool {
			return serialOf(m, "BROKERS") != was[m] && serialOf(m, "CONTROLLER") != was[m]
		})
		writeSecret(m, "/tls/ca.pem", next.CertificatePEM())
	}
	for _, m := range c.Nodes { // a restart makes each node connect with its new certificate
		c.Stop(m)
		c.Start(m)
		wait.Until(c.T, "all in sync", func() bool { return len(c.Leader("r", 0).ISR("r", 0)) == 3 })
		if trusts(m, old) {
			t.Errorf("node %d lets in who has a certificate of the old CA", m.ID)
		}
	}
	c.wantAcked("r", stop())
}

// trusts reports whether the node accepts a client certificate issued by a CA.
func trusts(m *memcluster.Node, ca *cert.CA) bool {
	m.Cluster.T.Helper()
	pem, err := ca.Issue(pkix.Name{CommonName: "node"}, nil, time.Now(), time.Hour)
	if err != nil {
		m.Cluster.T.Fatal(err)
	}
	pair, err := tls.X509KeyPair(pem, pem)
	if err != nil {
		m.Cluster.T.Fatal(err)
	}
	nc, err := m.Cluster.Net.Dial(context.Background(), "10.0.0.1", m.Addr("BROKERS"))
	if err != nil {
		m.Cluster.T.Fatal(err)
	}
	tc := tls.Client(nc, &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair}})
	cl := wire.NewClient(tc, wire.ClientConfig{})
	defer cl.Close()
	_, err = client{m.Cluster.T, cl}.try(kmsg.NewPtrMetadataRequest(), 12)
	return err == nil
}

// Inter-node passwords are rotated as in Kafka: create a second user, restart each node with its
// credentials, then delete the first user.
func TestPasswordsBetweenNodesAreRenewedUnderLoad(t *testing.T) {
	t.Parallel()
	login := func(user string) map[string]string {
		jaas := scramModule + ` required username="` + user + `" password="secret of ` + user + `";`
		return map[string]string{
			"sasl.enabled.mechanisms":                                 config.ScramSHA256,
			"sasl.mechanism.inter.broker.protocol":                    config.ScramSHA256,
			"sasl.mechanism.controller.protocol":                      config.ScramSHA256,
			"listener.name.brokers.scram-sha-256.sasl.jaas.config":    jaas,
			"listener.name.controller.scram-sha-256.sasl.jaas.config": jaas,
			"connection.failed.authentication.delay.ms":               "1",
		}
	}
	c := newClusterOf(t, 3, nil, func(m *memcluster.Node) { setInternalListeners(m, "SASL_PLAINTEXT", login("first")) })
	admin := clientOf(c.Nodes[0])
	admin.addUser(config.ScramSHA256, "first", "secret of first", 4096)
	c.replicated("r", "min.insync.replicas", "2")
	stop := c.load("r")
	admin.addUser(config.ScramSHA256, "second", "secret of second", 4096)
	for _, m := range c.Nodes {
		c.Stop(m)
		setInternalListeners(m, "SASL_PLAINTEXT", login("second"))
		c.Start(m)
		wait.Until(c.T, "all in sync", func() bool { return len(c.Leader("r", 0).ISR("r", 0)) == 3 })
	}
	req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	d := kmsg.NewAlterUserSCRAMCredentialsRequestDeletion()
	d.Name = "first"
	d.Mechanism = 1
	req.Deletions = append(req.Deletions, d)
	if got := do[*kmsg.AlterUserSCRAMCredentialsResponse](clientOf(c.Nodes[1]), req, 0).Results[0]; got.ErrorCode != 0 {
		t.Fatalf("deleting the first user: %+v", got)
	}
	for _, m := range c.Nodes {
		c.Stop(m)
		c.Start(m)
		wait.Until(c.T, "all in sync", func() bool { return len(c.Leader("r", 0).ISR("r", 0)) == 3 })
	}
	c.wantAcked("r", stop())
}

// As in Kafka, an unusable keystore is rejected in the AlterConfigs response, not only reported in
// the log.
func TestUnusableKeystoresAreRejected(t *testing.T) {
	t.Parallel()
	ca := newCA(t)
	c := newClusterOf(t, 1, nil, func(m *memcluster.Node) {
		setCertified(m, ca, "SSL")
	})
	m := c.Nodes[0]
	other, err := ca.Issue(pkix.Name{CommonName: "mail"}, []string{m.Host}, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	again, err := ca.Issue(pkix.Name{CommonName: "node"}, []string{m.Host}, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	writeSecret(m, "/tls/other.pem", other)
	writeSecret(m, "/tls/next.pem", again)
	for _, x := range []struct {
		file string
		want int16
	}{{"/tls/nowhere.pem", 42}, {"/tls/ca.pem", 42}, {"/tls/other.pem", 42}, {"/tls/next.pem", 0}} {
		if got := clientOf(m).
			alter(ofBroker, "1", "listener.name.brokers.ssl.keystore.location", x.file); got != x.want {
			t.Errorf("%s: error %d, want %d", x.file, got, x.want)
		}
	}
}

// Opening a keystore shows which files exist, and deriving its key can take seconds.
func TestKeysOfAnUnauthorizedClientAreNotOpened(t *testing.T) {
	t.Parallel()
	ca := newCA(t)
	c := newClusterOf(t, 1, nil, func(m *memcluster.Node) {
		setCertified(m, ca, "SSL")
		m.Props["authorizer.class.name"] = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
		m.Props["super.users"] = "User:CN=node"
	})
	const clusterAuthorizationFailed = 31
	got := clientOf(c.Nodes[0]).alter(ofBroker, "1", "listener.name.brokers.ssl.keystore.location", "/tls/nowhere.pem")
	if got != clusterAuthorizationFailed {
		t.Errorf("error %d, want %d", got, clusterAuthorizationFailed)
	}
}
