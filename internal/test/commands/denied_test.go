package commands

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/memcluster"
)

// startRestricted starts a cluster with the topic orders. It allows only one operation on the given topic.
func startRestricted(t *testing.T, topic string, only kadm.ACLOperation) *memcluster.Cluster {
	c := memcluster.Start(t, 1, memcluster.Props{
		"authorizer.class.name": config.StandardAuthorizer, "allow.everyone.if.no.acl.found": "true",
	})
	c.CreateTopic("orders", 1, nil)
	acl := kadm.NewACLs().Allow("User:*").Topics(topic).ResourcePatternType(kadm.ACLPatternLiteral).Operations(only)
	if _, err := c.Admin().CreateACLs(t.Context(), acl); err != nil {
		t.Fatal(err)
	}
	settle()
	return c
}

func TestALostResponseNeedsDescribeConfigsOnlyForConfigs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startRestricted(t, "orders", kadm.OpDescribe)
		var repeats admin.Repeats
		repeats.OnBrokerRead(kgo.BrokerMetadata{}, kmsg.CreateTopics.Int16(), 0, 0, 0, net.ErrClosed)
		a := admin.New(c.Client(), admin.Options{Repeats: &repeats})
		want := admin.TopicSpec{Name: "orders"}
		if err := a.ConfirmTopic(t.Context(), want, kerr.TopicAlreadyExists); err != nil {
			t.Error(err)
		}
		want.Configs = map[string]*string{"retention.ms": new("1")}
		if a.ConfirmTopic(t.Context(), want, kerr.TopicAlreadyExists) == nil {
			t.Error("configs that cannot be read count as set")
		}
	})
}

func TestAListLogsOnlyTheFirstDenial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startRestricted(t, model.OffsetsTopic, kadm.OpCreate)
		a := admin.New(c.Client(), admin.Options{})
		for range 3 {
			if _, err := a.GroupsByName(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
		}
		if denials := c.Nodes[0].Logged("denied"); len(denials) != 1 {
			t.Errorf("the denials are %q", denials)
		}
	})
}
