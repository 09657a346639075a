package host

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const anonymousError = "would be User:ANONYMOUS"

// probeWith stores a connector that connects with client properties when it is validated.
func (n *servingNode) probeWith(by visitor, want, servers string, client Properties) {
	n.t.Helper()
	config := Properties{"connector.class": "Probe", "client.bootstrap.servers": servers}
	for name, value := range client {
		config["client."+name] = value
	}
	by.gets(want, http.MethodPut, n.connector("probe")+"/config", config)
}

// startWithAnonymousRoot starts a node whose last listener is PLAINTEXT, and offers its services.
func startWithAnonymousRoot(t *testing.T, s security) *servingNode {
	s.node = merged(s.node, Properties{"super.users": "User:node;User:service;User:ANONYMOUS"})
	n := &servingNode{guardedNode: startGuardedNode(t, s)}
	n.offer(nil)
	return n
}

func TestConnectorCannotBeAnonymousInItsOwnCluster(t *testing.T) {
	n := startWithAnonymousRoot(t, securities()["PLAIN with ANONYMOUS as a super user"])
	other := startServingNode(t, "none")
	admin := n.user("service", "s")
	n.probeWith(admin, "400 "+anonymousError, n.Addr("L1"), nil)
	n.probeWith(admin, "400 "+anonymousError, strings.Replace(n.Addr("L1"), "127.0.0.1", "localhost", 1), nil)
	n.probeWith(admin, "400 unreachable", n.Addr("L1"), n.client)
	n.probeWith(admin, "201", n.Addr("L0"), n.client)

	for name, servers := range map[string]string{"own": n.Addr("L1"), "other": other.Addr("L0")} {
		config := merged(n.export(name, "t"), Properties{"consumer.override.bootstrap.servers": servers})
		admin.gets("201", http.MethodPut, n.connector(name)+"/config", config)
	}
	other.produce(&kgo.Record{Topic: "t", Value: []byte("news")})
	n.awaitExport("other", "news")
	n.awaitStatus(admin, "own", "FAILED")
	n.awaitStatus(admin, "own", anonymousError)

	twin, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), other.root)
	noError(t, err)
	twin.ClusterID = new(n.ClusterID().String())
	if _, isOwn := respondingListener(n.host, twin); isOwn {
		t.Error("another cluster with the same ID is taken for this one")
	}
}

func TestConnectorIsAnonymousWhereItsCertificateIsNotRead(t *testing.T) {
	s := securities()["SSL requested on one listener"]
	s.protocols = []string{"SSL", "SSL", "PLAINTEXT"}
	s.node = merged(s.node, Properties{
		"listener.name.l0.ssl.client.auth": "required",
	})
	n := startWithAnonymousRoot(t, s)
	client := merged(n.client)
	for _, name := range []string{"ssl.keystore.location", "ssl.truststore.location"} {
		content, err := os.ReadFile(client[name])
		noError(t, err)
		client[name] = filepath.Join(n.find("connect").files, name)
		noError(t, os.MkdirAll(filepath.Dir(client[name]), 0o700))
		noError(t, os.WriteFile(client[name], content, 0o600))
	}
	admin := n.visitor("127.0.0.1", "service")
	n.probeWith(admin, "400 "+anonymousError, n.Addr("L1"), client)
	n.probeWith(admin, "201", n.Addr("L0"), client)
}

// The guard speaks Kafka's protocol, so it must stay off a converter's connections.
func TestConverterOfAnOwnerReachesAnHTTPSRegistry(t *testing.T) {
	registry := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"schema":"\"int\""}`)
	}))
	defer registry.Close()
	issuer := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: registry.Certificate().Raw})
	n := startServingNode(t, "PLAIN")
	n.offer(nil)
	n.produce(&kgo.Record{Topic: "t", Value: []byte{0, 0, 0, 0, 1, 14}})
	config := merged(n.withAvro(n.export("avro", "t")), Properties{
		"value.converter.schema.registry.url":                         registry.URL,
		"value.converter.schema.registry.ssl.truststore.type":         "PEM",
		"value.converter.schema.registry.ssl.truststore.certificates": string(issuer),
	})
	n.user("service", "s").gets("201", http.MethodPut, n.connector("avro")+"/config", config)
	n.awaitExport("avro", "7")
}
