package commands

import (
	"context"
	"crypto/tls"
	"crypto/x509/pkix"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/test/testbed"
)

func (r regions) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// issue writes the files ca.pem and client.pem, and returns the key and the certificate of a server.
func (r regions) issue(hosts ...string) (authority, server []byte) {
	since := time.Now().Add(-time.Hour)
	ca, err := cert.NewCA("test", since, 48*time.Hour)
	r.check(err)
	client, err := ca.Issue(pkix.Name{CommonName: "reader"}, nil, since, 24*time.Hour)
	r.check(err)
	server, err = ca.Issue(pkix.Name{CommonName: "server"}, hosts, since, 24*time.Hour)
	r.check(err)
	r.write("ca.pem", string(ca.CertificatePEM()))
	r.write("client.pem", string(client))
	return ca.CertificatePEM(), server
}

// removeKeys leaves the brokers with what the command has sent them.
func (r regions) removeKeys() {
	r.check(os.Remove(filepath.Join(r.dir, "ca.pem")))
	r.check(os.Remove(filepath.Join(r.dir, "client.pem")))
}

func TestAStandbyReachesItsSourceWithPEMFiles(t *testing.T) {
	for style, login := range map[string]string{
		"Java": "ssl.truststore.type=PEM\nssl.truststore.location=$DIR/ca.pem\n" +
			"ssl.keystore.type=PEM\nssl.keystore.location=$DIR/client.pem\n",
		"librdkafka": "ssl.ca.location=$DIR/ca.pem\n" +
			"ssl.certificate.location=$DIR/client.pem\nssl.key.location=$DIR/client.pem\n",
	} {
		t.Run(style, func(t *testing.T) {
			inRegions(t, func(_ *testing.T, r regions) {
				authority, server := r.issue("a1")
				chain := strings.Index(string(server), "-----BEGIN CERT")
				r.A.Stop(r.A.Nodes...)
				r.A.Nodes[0].Props = memcluster.Props{
					"listeners":                      "PLAINTEXT://a1:9092,SSL://a1:9094,CONTROLLER://a1:9093",
					"advertised.listeners":           "PLAINTEXT://a1:9092,SSL://a1:9094",
					"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
					"ssl.client.auth":                "required",
					"ssl.keystore.type":              "PEM",
					"ssl.keystore.key":               string(server[:chain]),
					"ssl.keystore.certificate.chain": string(server[chain:]),
					"ssl.truststore.type":            "PEM",
					"ssl.truststore.certificates":    string(authority),
				}
				r.A.Start(r.A.Nodes...)
				r.write("source", "bootstrap.servers=a1:9094\nsecurity.protocol=SSL\n"+
					strings.ReplaceAll(login, "$DIR", r.dir))
				r.omits("standby create dr --source-config $DIR/source --execute"+west, "warning")
				r.removeKeys()
				r.must("produce orders"+east, "first")

				// Only the brokers can use TLS on the network in memory. West keeps its login while it is the source.
				r.expect("standby promote dr --source a1:9092 --execute"+west, 0, "is now the standby")
				r.expect("standby promote dr --source b1:9092 --execute"+east, 0, "is now the standby")
				r.must("produce orders"+east, "second")
				r.B.AwaitCheckpoint("dr")
				r.equal("west", r.committed("orders", west), "first", "second")
				r.omits("standby status dr -o json"+west, "PRIVATE KEY")
			})
		})
	}
}

// serveRegistry returns a schema registry of a cluster, a server for the test, and one that needs a password. The last
// has not been started.
func serveRegistry(t *testing.T, c *memcluster.Cluster, password string) (open testbed.REST, guarded *httptest.Server) {
	reg, err := registry.Open(t.Context(), registry.Config{ClientOptions: []kgo.Opt{
		kgo.SeedBrokers(c.Nodes[0].BrokerAddr()), kgo.Dialer(c.Net.Dialer(memcluster.ClientHost)),
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = reg.Close(context.Background()) })
	plain := httptest.NewServer(reg.Handler())
	t.Cleanup(plain.Close)
	guarded = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if _, got, _ := req.BasicAuth(); got != password {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		reg.Handler().ServeHTTP(w, req)
	}))
	t.Cleanup(guarded.Close)
	return testbed.REST{TB: t, URL: plain.URL}, guarded
}

// The registries listen on sockets, so the time is real.
func TestAStandbyCopiesAHostedRegistry(t *testing.T) {
	props := memcluster.Props{"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1"}
	p := standbytest.Start(t, 1, props)
	r := regions{p, &shell{t: t, dir: t.TempDir(), dial: p.A.Net.Dialer(memcluster.ClientHost)}}
	r.flags = func(string) string { return "" }
	p.A.CreateTopic("orders", 1, nil)
	hosted, source := serveRegistry(t, memcluster.Start(t, 1, props), "east")
	local, target := serveRegistry(t, p.B.Cluster, "west")
	_, server := r.issue("127.0.0.1")
	keys, err := tls.X509KeyPair(server, server)
	r.check(err)
	source.TLS = &tls.Config{Certificates: []tls.Certificate{keys}, ClientAuth: tls.RequireAnyClientCert}
	source.StartTLS()
	target.Start()
	register := func(in testbed.REST, subject, kind string) (int, error) {
		var resp struct{ ID int }
		err := in.Try("POST", "/subjects/"+subject+"/versions", map[string]string{"schema": `"` + kind + `"`}, &resp)
		return resp.ID, err
	}
	_, err = register(hosted, "first", "int")
	r.check(err)
	copiedID, err := register(hosted, "another", "long")
	r.check(err)

	create := "standby create dr --source a1:9092 --execute --source-registry " + source.URL
	r.expect(create+west, 2, "both --source-registry and --target-registry")
	create += " --target-registry " + target.URL + " --registry-config $DIR/registries" + west
	login := fmt.Sprintf("ssl.truststore.location=%s/ca.pem\nssl.keystore.location=%[1]s/client.pem\n"+
		"basic.auth.user.info=key:east\n", r.dir)
	r.write("registries", login+"target.basic.auth.user.info=me:wrong\n")
	r.expect(create, 3, "401")
	r.write("registries", login+"target.basic.auth.user.info=me:west\n")
	r.must(create, "")
	r.removeKeys()
	r.await("standby status dr" + west)
	r.omits("standby status dr -o json"+west, "key:east", "PRIVATE KEY")

	r.Cut(true)
	r.must(failover+west, "")
	var copied struct{ ID int }
	local.Do("GET", "/subjects/another/versions/1", nil, &copied)
	newID, err := register(local, "new", "string")
	if copied.ID != copiedID || err != nil || newID <= copiedID {
		t.Errorf("schema %d has the ID %d here, and a new one %d, %v", copiedID, copied.ID, newID, err)
	}
}

// joinAsWorker makes a stable group in east with one of Kafka's Connect workers, for half an hour. The worker is
// assigned a task of each of the connectors.
func (r regions) joinAsWorker(group, url string, connectors ...string) {
	const session = 30 * time.Minute
	metadata := kbin.AppendInt16(nil, 0) // the version
	metadata = kbin.AppendString(metadata, url)
	metadata = kbin.AppendInt64(metadata, 0) // the offset in the config topic
	client := r.A.Client()
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group = group
	join.ProtocolType = "connect"
	join.SessionTimeoutMillis = int32(session.Milliseconds())
	join.RebalanceTimeoutMillis = join.SessionTimeoutMillis
	join.InstanceID = new("worker") // a static member needs no second request
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "default", Metadata: metadata}}
	joined, err := join.RequestWith(r.t.Context(), client)
	r.check(err)
	sync := kmsg.SyncGroupRequest{
		Group: group, Generation: joined.Generation, MemberID: joined.MemberID, InstanceID: join.InstanceID,
		ProtocolType: joined.ProtocolType, Protocol: joined.Protocol,
	}
	sync.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{
		{MemberID: joined.MemberID, MemberAssignment: workerAssignment(connectors)},
	}
	synced, err := sync.RequestWith(r.t.Context(), client)
	r.check(err)
	r.check(kerr.ErrorForCode(synced.ErrorCode))
}

func workerAssignment(connectors []string) []byte {
	const headerBytes = 16 // the version, the error, the leader's empty ID and URL, and the offset in the config topic
	assignment := kbin.AppendArrayLen(make([]byte, headerBytes), len(connectors))
	for _, name := range connectors {
		assignment = kbin.AppendString(assignment, name)
		assignment = kbin.AppendArrayLen(assignment, 1)
		assignment = kbin.AppendInt32(assignment, 0) // the task
	}
	return assignment
}

// addWorkerTopics creates the topics of a group of workers in east, with a connector and the status of its task. Their
// names do not show that they belong together.
func (r regions) addWorkerTopics(suffix, connector, state, worker string) {
	const compact = " --config cleanup.policy=compact"
	r.must("topic create configs."+suffix+" status."+suffix+compact+east, "")
	r.must("produce configs."+suffix+" -s ="+east, "connector-"+connector+`={"properties":{}}`)
	r.must("produce status."+suffix+" -s ="+east,
		"status-task-"+connector+`-0={"state":"`+state+`","worker_id":"`+worker+`"}`)
}

func TestASwitchOverWaitsForADedicatedMirrorMakerOnlyWhileItRuns(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.addWorkerTopics("a", "MirrorSourceConnector", "RUNNING", "a->b")
		r.follow()
		r.joinAsWorker("unrelated", "http://alive:8083/", "db")
		r.omits("standby promote dr"+west, "MirrorSourceConnector")
		r.joinAsWorker("a-mm2", "http://mirror:8083/", "MirrorSourceConnector")
		r.expect("standby promote dr"+west, 0, "stop them or their workers: MirrorSourceConnector\n")
	})
}

func TestAStoppedConnectorDoesNotHideARunningOneOfTheSameName(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.addWorkerTopics("a", "db", "UNASSIGNED", "old:8083")
		r.addWorkerTopics("b", "db", "RUNNING", "w:8083")
		r.addWorkerTopics("c", "db", "UNASSIGNED", "old:8083")
		r.follow()
		r.joinAsWorker("b", "http://w:8083/", "db")
		r.expect("standby promote dr"+west, 0, "stop them or their workers: db\n")
	})
}

func TestASwitchOverDoesNotWaitForTheConnectorsOfKilledWorkers(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.must("produce connect-configs -s ="+east, `connector-db={"properties":{}}`)
		r.must("produce connect-status -s ="+east, `status-task-db-0={"state":"RUNNING","worker_id":"killed:8083"}`)
		r.must("topic create connect-offsets"+east, "")
		r.follow()
		r.joinAsWorker("unrelated", "http://alive:8083/")
		r.joinAsWorker("mirror-maker", "NOTUSED")
		r.must("standby promote dr --wait 5s --execute"+west, "")
	})
}

func TestASwitchOverWaitsForTheSourceConnectorsOfOtherWorkers(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		const running = `={"state":"RUNNING","worker_id":"w:8083"}` + "\n"
		r.must("produce connect-configs -s ="+east,
			`connector-db={"properties":{}}`+"\n"+`connector-out={"properties":{"topics":"orders"}}`)
		r.must("produce connect-status -s ="+east, "status-task-db-0"+running+"status-task-out-0"+running)
		r.must("topic create connect-offsets"+east, "")
		r.follow()
		r.omits("standby promote dr"+west, "connectors") // no worker runs
		r.joinAsWorker("connect-cluster", "http://w:8083/")

		const named = "stop them or their workers: db\n"
		r.expect("standby promote dr"+west, 0, named)
		r.expect("standby promote dr --no-source --wait 5s --execute"+west, 1, named)
		code, text := r.runUntil("standby promote dr --execute"+west, named)
		if code != 1 || strings.Contains(text, "writable again") {
			r.t.Errorf("exit code %d; no topic may be read-only while the user stops the connector:\n%s", code, text)
		}
		r.must("produce connect-status -s ="+east, `status-task-db-0={"state":"UNASSIGNED","worker_id":"w:8083"}`)
		r.must("standby promote dr --execute"+west, "")
	})
}

func TestNoRegistryExcludesTheAddressesOfRegistries(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		const create = "standby create dr --no-registry --execute" + west
		r.follow()
		r.expect(create+" --source-registry http://a1 --target-registry http://b1", 2, "--no-registry excludes")
		r.must(create, "")
	})
}
