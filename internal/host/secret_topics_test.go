package host

import (
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

func (n *servingNode) readersLogin() Properties {
	return merged(n.client, Properties{"sasl.jaas.config": plainModule + `username="reader" password="r";`})
}

func TestAnAllowOnAllTopicsDoesNotReachTheConnectorsConfigs(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	n.grant(kadm.NewACLs().Topics("*"), kadm.NewACLs().Groups("*"))
	n.offer(nil)
	n.produce(&kgo.Record{Topic: "open", Value: []byte("news")})
	n.user("service", "s").gets("201", http.MethodPut, n.connector("c")+"/config", n.export("c", "open"))

	options, err := clientOptions(merged(n.readersLogin(), Properties{"bootstrap.servers": n.Addr("L0")}))
	noError(t, err)
	reader, err := kgo.NewClient(options...)
	noError(t, err)
	defer reader.Close()
	read := func(topic string) error {
		_, err := statetopic.Read(t.Context(), reader, topic, wait.Limit, func(*kgo.Record) {})
		return err
	}
	noError(t, read("open"))
	if err := read("connect-configs"); !errclass.Denied(err) {
		t.Fatalf("reading the configs has returned %v", err)
	}
	adm := kadm.NewClient(reader)
	unmark := []kadm.AlterConfig{{Name: "ottla.secret", Value: new("false")}}
	altered, err := adm.AlterTopicConfigs(t.Context(), unmark, "connect-configs")
	noError(t, err)
	if !errclass.Denied(altered[0].Err) {
		t.Errorf("removing the mark has returned %v", altered[0].Err)
	}
	if _, err := adm.DeleteTopic(t.Context(), "connect-configs"); !errclass.Denied(err) {
		t.Errorf("deleting the topic has returned %v", err)
	}

	n.grant(kadm.NewACLs().Topics("connect-configs"))
	noError(t, read("connect-configs"))
}

func TestAWorkerWithAnAllowOnAllTopicsKeepsTheTopicThatItMarks(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	n.grant(kadm.NewACLs().Topics("*"), kadm.NewACLs().Groups("*"), kadm.NewACLs().TransactionalIDs("*"))
	n.offer(Properties{"ottla.connect.config": testbed.WriteProperties(t, n.readersLogin())})
	n.produce(&kgo.Record{Topic: "open", Value: []byte("news")})
	n.user("service", "s").gets("201", http.MethodPut, n.connector("c")+"/config", n.export("c", "open"))
	n.awaitExport("c", "news")

	configs, err := kadm.NewClient(n.root).DescribeTopicConfigs(t.Context(), "connect-configs")
	noError(t, err)
	for _, c := range configs[0].Configs {
		if c.Key == "ottla.secret" && c.MaybeValue() == "true" {
			return
		}
	}
	t.Error("the topic is not marked")
}

func TestASinksPatternSelectsASecretTopicOnlyByItsName(t *testing.T) {
	n := startServingNode(t, "PLAIN")
	n.offer(nil)
	admin := n.user("service", "s")
	n.produce(&kgo.Record{Topic: "con-events", Value: []byte("news")})
	for name, pattern := range map[string]string{"all": "con.*s", "named": "con-.*|connect-configs"} {
		config := merged(n.export(name, ""), Properties{"topics.regex": pattern})
		admin.gets("201", http.MethodPut, n.connector(name)+"/config", config)
		n.awaitExport(name, "news")
	}
	n.awaitExport("named", "connector.class")
	n.produce(&kgo.Record{Topic: "con-events", Value: []byte("later")})
	n.awaitExport("all", "later")
	if got := n.exported("all"); strings.Contains(got, "connector.class") {
		t.Errorf("the sink has exported the connectors' configs: %s", got)
	}
}
