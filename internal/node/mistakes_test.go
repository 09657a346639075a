package node_test

import (
	"crypto/x509/pkix"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/memcluster"
)

func TestTheLogNamesConnectionMistakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pem, err := newCA(t).Issue(pkix.Name{CommonName: "node"}, []string{"localhost"}, time.Now(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		chain := strings.Index(string(pem), "-----BEGIN CERT")
		f := start(t, nil, map[string]string{
			"listeners":                      "PLAINTEXT://127.0.0.1:1,SSL://127.0.0.1:2,SASL://127.0.0.1:3,CONTROLLER://127.0.0.1:4",
			"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
			"ottla.http.listener":            "127.0.0.1:5", "sasl.enabled.mechanisms": "SCRAM-SHA-256",
			"ssl.keystore.type":              "PEM",
			"ssl.keystore.key":               string(pem[:chain]),
			"ssl.keystore.certificate.chain": string(pem[chain:]),
		})
		frame := func(id string, req kmsg.Request) string {
			return string(kmsg.NewRequestFormatter(kmsg.FormatterClientID(id)).AppendRequest(nil, req, 1))
		}
		send := func(port, text string) {
			conn, err := f.net.Dial(t.Context(), "10.0.0.1", "127.0.0.1:"+port)
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.WriteString(conn, text)
			synctest.Wait()
			_, _ = conn.Read(make([]byte, 4096))
			conn.Close()
			synctest.Wait()
		}
		versions := frame("app", kmsg.NewPtrApiVersionsRequest())
		get := "GET /metrics HTTP/1.1\r\nHost: node\r\n\r\n"
		send("1", versions)
		send("4", frame("ottla-broker", kmsg.NewPtrApiVersionsRequest()))
		send("4", versions+frame("app", kmsg.NewPtrDescribeClusterRequest()))
		send("5", get)
		if got := f.node.Logged(`msg="client`); len(got) > 0 {
			t.Errorf("correct clients caused %v", got)
		}
		for _, c := range []struct{ port, text, want string }{
			{
				"1",
				"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\x00\x00\x00",
				"TLS handshake to a listener without TLS",
			},
			{"2", versions, "plaintext to a TLS listener"},
			{"3", frame("app", kmsg.NewPtrMetadataRequest()), "without SASL authentication"},
			{"4", versions, "connected to a controller listener"},
			{"5", versions, "Kafka request to the HTTP listener"},
			{"1", get, "HTTP request to a Kafka listener"},
			{"1", frame("old", &kmsg.ProduceRequest{Version: 2}), "unsupported Produce request version 2"},
			{"1", frame("old", &kmsg.FetchRequest{Version: 1}), "unsupported Fetch request version 1"},
			{"1", frame("old", &kmsg.LeaderAndISRRequest{}), "API key 4 (LeaderAndISR) is not supported"},
			{"4", frame("app", &kmsg.ProduceRequest{Version: 7}), "API key 0 (Produce) is not supported"},
			{"3", frame("new", &kmsg.SASLHandshakeRequest{Version: 2}), "unsupported SASLHandshake request version 2"},
		} {
			for range 3 {
				send(c.port, c.text)
			}
			<-time.After(time.Minute)
			send(c.port, c.text)
			if got := f.node.Logged(c.want); len(got) != 2 ||
				!strings.HasSuffix(got[1], "address=10.0.0.1 suppressed=2") {
				t.Errorf("%s: %q", c.want, got)
			}
		}
	})
}

// With a round trip above two seconds, the built-in timeouts would end every connection attempt.
func TestRaisedQuorumTimeoutsLetAClusterWorkOverSlowLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClusterOf(t, 3, map[string]string{
			"controller.quorum.election.timeout.ms": "6000", "controller.quorum.fetch.timeout.ms": "30000",
			"controller.quorum.request.timeout.ms": "20000", "broker.session.timeout.ms": "60000",
			"initial.broker.registration.timeout.ms": "600000",
		}, func(m *memcluster.Node) {
			m.Cluster.Net.SetDelay(func(from, to string) time.Duration {
				if from == to {
					return 0
				}
				return 1100 * time.Millisecond
			})
		})
		joined := c.join(4)
		<-time.After(2 * time.Minute)
		running := 0
		for b := range joined.Image().Brokers() {
			if !b.Fenced {
				running++
			}
		}
		if running != 4 {
			t.Errorf("%d of 4 brokers are unfenced", running)
		}
	})
}
