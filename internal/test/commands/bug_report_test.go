package commands

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/reportop"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/test/memcluster"
)

// readArchive returns the files of an archive, with the profiles decompressed.
func readArchive(t *testing.T, path string) map[string]string {
	unzip := func(r io.Reader) string {
		zipped, err := gzip.NewReader(r)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(zipped)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	archive := tar.NewReader(strings.NewReader(unzip(strings.NewReader(string(content)))))
	for header, err := archive.Next(); err == nil; header, err = archive.Next() {
		if strings.HasSuffix(header.Name, ".pprof") {
			files[header.Name] = unzip(archive)
			continue
		}
		text, _ := io.ReadAll(archive)
		files[header.Name] = string(text)
	}
	return files
}

// startWithSecrets starts a dedicated controller and the brokers 2 to 4. Each secret contains PLANTED.
func startWithSecrets(t *testing.T) *memcluster.Cluster {
	const url = "https://" + "ann:PLANTED@idp.test/token?key=PLANTED"
	c := memcluster.New(t, 0, memcluster.Props{
		"delegation.token.secret.key":         "PLANTED",
		"sasl.oauthbearer.token.endpoint.url": url,
		"plugin.launch.code":                  "PLANTED",
		"listener.name.plaintext.plain.sasl.jaas.config": "org.apache.kafka.common.security.plain.PlainLoginModule " +
			`required user_ann="PLANTED";`,
	})
	c.Add(1, memcluster.Controller)
	for id := int32(2); id <= 4; id++ {
		c.Add(id, memcluster.Broker)
	}
	c.Props["controller.quorum.voters"] = c.Voters()
	c.Start(c.Nodes...)
	for _, topic := range []string{"orders", "connect-configs", "connect-offsets", "connect-status"} {
		c.CreateTopic(topic, 1, memcluster.Props{"cleanup.policy": "compact"})
	}
	connector := `{"properties": {"connector.class": "JdbcSink", "connection.password": "PLANTED",
		"connection.url": "jdbc:oracle:thin:ann/PLANTED@db", "launch.code": "PLANTED", "topics": "orders",
		"query": "SELECT 1 WHERE card = 'PLANTED'", "value.converter.schema.registry.url": "` + url + `",
		"consumer.override.sasl.jaas.config": "Module required password=\"PLANTED\";"}}`
	err := c.Client().ProduceSync(c.Context(),
		&kgo.Record{Topic: "orders", Key: []byte("PLANTED"), Value: []byte("PLANTED")},
		&kgo.Record{Topic: "connect-configs", Key: []byte("connector-export"), Value: []byte(connector)},
	).FirstErr()
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestABugReportHasEveryReachableNodeAndNoSecrets(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // the checks of silent brokers must end within the bubble
		c := startWithSecrets(t)
		c.Node(4).Kill()
		operation.Handle(c.Node(3).Operations(), reportop.Operation, acl.Describe,
			func(context.Context, operation.Caller, any) (any, error) { return nil, kerr.UnsupportedVersion })
		time.Sleep(30 * time.Second)

		s := &shell{
			t: t, dir: dir, dial: memcluster.Paced(c.Net.Dialer(memcluster.ClientHost)),
			flags: func(string) string { return "-b n2:9092" },
		}
		code, output := s.run("bug-report $DIR/r.tar.gz --cpu-profile 0", "")
		if code != 0 {
			t.Fatalf("exit code %d: %s", code, output)
		}
		files := readArchive(t, filepath.Join(dir, "r.tar.gz"))
		files["r/output"] = output
		for _, want := range [][2]string{
			{"output", "7 of 7"},
			{"output", "not collected: broker 4: it does not respond"},
			{"summary.txt", "broker 4: it does not respond"},
			{"summary.txt", "broker 3: version, metrics and profiles"},
			{"controller-1/version.txt", "ottla v"},
			{"controller-1/settings.properties", "process.roles=controller"},
			{"controller-1/metrics.txt", "ottla_controller_active 1"},
			{"controller-1/heap.pprof", "inuse_space"},
			{"broker-2/goroutine.pprof", "node/selfreport/selfreport.go"},
			{"broker-2/settings.properties", "idp.test/token"},
			{"broker-3/settings.properties", "node.id=3"},
			{"cluster/health.json", "broker 4"},
			{"cluster/topics.json", "compact"},
			{"cluster/connectors.json", "JdbcSink"},
		} {
			if text := files["r/"+want[0]]; !strings.Contains(text, want[1]) {
				t.Errorf("%s lacks %q: %.1000s", want[0], want[1], text)
			}
		}
		for name, text := range files {
			if at := strings.Index(text, "PLANTED"); at >= 0 {
				t.Errorf("%s has a secret after %q", name, text[max(0, at-80):at])
			}
		}
	})
}
