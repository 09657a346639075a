package registry

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

const (
	schemasTopic = "_schemas"
	idsTopic     = "__ottla_registry_ids-_schemas"
)

// awaitHealth waits until GET /health has a status and contains some texts.
func (r instance) awaitHealth(want int, parts ...string) {
	r.t.Helper()
	wait.For(r.t, "the registry's health", func() error {
		status, got := r.call("GET /health", "")
		for _, part := range parts {
			if !strings.Contains(got, part) {
				return fmt.Errorf("%s lacks %q", got, part)
			}
		}
		if status != want {
			return fmt.Errorf("status %d: %s", status, got)
		}
		return nil
	})
}

func (r instance) close() {
	r.t.Helper()
	must(r.t, r.Close(context.Background()))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// deleteTopic deletes a topic, and waits until the broker no longer has it.
func deleteTopic(t *testing.T, bootstrap, topic string) {
	t.Helper()
	id := topicID(t, bootstrap, topic)
	_, err := kadm.NewClient(testbed.Client(t, bootstrap)).DeleteTopic(t.Context(), topic)
	must(t, err)
	wait.For(t, "the deletion", func() error {
		if topicID(t, bootstrap, topic) == id {
			return errors.New("the topic exists")
		}
		return nil
	})
}

// topicID returns the ID of a topic, which is zero if it does not exist.
func topicID(t *testing.T, bootstrap, topic string) kadm.TopicID {
	t.Helper()
	topics, err := kadm.NewClient(testbed.Client(t, bootstrap)).ListTopics(t.Context(), topic)
	must(t, err)
	if err := topics[topic].Err; !errors.Is(err, kerr.UnknownTopicOrPartition) {
		must(t, err)
	}
	return topics[topic].ID
}

func setPolicy(t *testing.T, bootstrap, policy string) {
	t.Helper()
	change := []kadm.AlterConfig{{Name: "cleanup.policy", Value: &policy}}
	altered, err := kadm.NewClient(testbed.Client(t, bootstrap)).AlterTopicConfigs(t.Context(), change, schemasTopic)
	must(t, err)
	must(t, altered[0].Err)
}

func TestDeletedTopicIsServedReadOnlyUntilItIsRestored(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	r := open(t, bootstrap)
	peer := open(t, bootstrap)
	user := body(`["null","R"]`, `"references":[{"name":"R","subject":"z","version":1}]`)
	r.run([][3]string{
		{"POST /subjects/z/versions", body(avroRecord("")), `~"id":1,`},
		{"POST /subjects/a/versions", user, `~"id":2,`},
		{"POST /subjects/soft/versions", body(`"int"`), `~"id":3,`},
		{"POST /subjects/hard/versions", body(`"float"`), `~"id":4,`},
		{"POST /subjects/:.other:s/versions", body(`"int"`), `~"id":1,`},
		{"DELETE /subjects/soft", "", `[1]`},
		{"DELETE /subjects/hard", "", `[1]`},
		{"DELETE /subjects/hard?permanent=true", "", `[1]`},
		{"PUT /config/a", `{"compatibility":"FULL"}`, `~FULL`},
		{"POST /restore", "", `{"restoredVersions":0}`},
	})
	known := [][3]string{
		{"GET /", "", `{}`},
		{"GET /subjects", "", `[":.other:s","a","z"]`},
		{"GET /schemas/ids/3/schema", "", `"int"`},
		{"GET /config/a", "", `~FULL`},
		{"POST /subjects/a/versions", user, `~"id":2,`},
	}
	peer.run(known)

	deleteTopic(t, bootstrap, schemasTopic)
	rejected := [][3]string{
		{"POST /subjects/t/versions", body(`"long"`), "!50001"},
		{"DELETE /subjects/a", "", "!50001"},
		{"PUT /config", `{"compatibility":"NONE"}`, "!50001"},
		{"PUT /mode/t", `{"mode":"IMPORT"}`, "!50001"},
		{"GET /schemas/ids/9", "", "!50001"},
	}
	r.run(rejected)
	r.run(known)
	r.awaitHealth(503, "topic _schemas was truncated or deleted", "Do not restart", "POST /restore")
	if topicID(t, bootstrap, schemasTopic) != (kadm.TopicID{}) {
		t.Error("the topic was created again")
	}

	late := open(t, bootstrap) // it creates the topic
	late.run(rejected)
	late.run([][3]string{{"GET /subjects", "", "!50001"}, {"POST /restore", "", "!42205"}})
	late.awaitHealth(503, "an instance that was running at the time")
	r.run(rejected)

	r.run([][3]string{{"POST /restore", "", `{"restoredVersions":4}`}})
	for _, each := range []instance{r, peer, late, open(t, bootstrap)} {
		each.awaitHealth(200)
		each.run(known)
		each.run([][3]string{
			{"POST /subjects/t/versions", body(`"long"`), `~"id":5,`},
			{"GET /subjects/soft/versions", "", "!40401"},
			{"DELETE /subjects/t", "", `~[`},
		})
	}
}

func TestRegistryThatStartsAfterTheLossAssignsNoOldID(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	r := open(t, bootstrap)
	r.run([][3]string{{"POST /subjects/s/versions", body(`"int"`), `~"id":1,`}})
	deleteTopic(t, bootstrap, idsTopic) // the next change repairs it
	r.run([][3]string{{"POST /subjects/:.other:s/versions", body(`"int"`), `~"id":1,`}})
	r.close()
	deleteTopic(t, bootstrap, schemasTopic)

	r = open(t, bootstrap)
	r.awaitHealth(503, "ID 1 has been assigned", "force=true")
	r.run([][3]string{
		{"POST /subjects/t/versions", body(`"long"`), "!50001"},
		{"POST /restore", "", "!42205"},
		{"POST /restore?force=true", "", `{"restoredVersions":0}`},
		{"GET /health", "", `{"status":"healthy"}`},
		{"POST /subjects/t/versions", body(`"long"`), `~"id":2,`},
		{"POST /subjects/:.other:t/versions", body(`"long"`), `~"id":2,`},
		{"PUT /mode/s", `{"mode":"IMPORT"}`, `~IMPORT`},
		{"POST /subjects/s/versions", body(`"int"`, `"id":1`, `"version":1`), `~"id":1,`},
	})
	r.close()

	deleteTopic(t, bootstrap, schemasTopic)
	deleteTopic(t, bootstrap, idsTopic)
	open(t, bootstrap).run([][3]string{{"POST /subjects/t/versions", body(`"long"`), `~"id":1,`}})
}

func TestIDsOfAnotherRegistryAreRecordedAtTheStart(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	open(t, bootstrap).close()
	theirs := schemaRecord("s", 1, 7, `"int"`)
	theirs.Topic = schemasTopic
	testbed.Produce(t, bootstrap, theirs)
	open(t, bootstrap)
	if got := testbed.Consume(t, bootstrap, idsTopic, 1)[0]; string(got.Value) != `{"highestId":7}` {
		t.Errorf("the ID topic has %s", got.Value)
	}
}

func TestAutoCreatedTopicIsRestoredOnceItIsCompacted(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	r := open(t, bootstrap)
	r.run([][3]string{{"POST /subjects/s/versions", body(`"int"`), `~"id":1,`}})
	testbed.Recreate(t, bootstrap, schemasTopic, "delete")
	r.run([][3]string{{"POST /subjects/t/versions", body(`"long"`), "!50001"}})
	if _, got := r.call("POST /restore", ""); !strings.Contains(got, "set it to compact") {
		t.Errorf("the restore returns %s", got)
	}
	setPolicy(t, bootstrap, "compact")
	r.run([][3]string{
		{"POST /restore", "", `{"restoredVersions":1}`},
		{"POST /subjects/t/versions", body(`"long"`), `~"id":2,`},
	})
}

func TestDeletedRecordsAreALoss(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	r := open(t, bootstrap)
	r.run([][3]string{
		{"POST /subjects/s/versions", body(`"int"`), `~"id":1,`},
		{"POST /subjects/t/versions", body(`"long"`), `~"id":2,`},
	})
	setPolicy(t, bootstrap, "delete")
	var first kadm.Offsets
	first.AddOffset(schemasTopic, 0, 1, -1)
	deleted, err := kadm.NewClient(testbed.Client(t, bootstrap)).DeleteRecords(t.Context(), first)
	must(t, errors.Join(err, deleted.Error()))
	r.awaitHealth(503, "has removed offsets 0 to 0")
	setPolicy(t, bootstrap, "compact")
	r.run([][3]string{{"POST /restore", "", `{"restoredVersions":1}`}})
	open(t, bootstrap).run([][3]string{{"GET /subjects", "", `["s","t"]`}, {"GET /health", "", "~healthy"}})
}

func TestWithoutTheIDTopicARunningInstanceMarksTheLoss(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t,
		ottlatest.Property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
		ottlatest.Property("allow.everyone.if.no.acl.found", "true"),
	).Bootstrap()[0]
	acl := kadm.NewACLs().Topics(idsTopic).ResourcePatternType(kadm.ACLPatternLiteral).
		Allow("User:other").Operations(kadm.OpAll)
	created, err := kadm.NewClient(testbed.Client(t, bootstrap)).CreateACLs(t.Context(), acl)
	must(t, err)
	must(t, created[0].Err)
	r := open(t, bootstrap)
	r.run([][3]string{{"POST /subjects/s/versions", body(`"int"`), `~"id":1,`}})
	r.awaitHealth(200, "warning", "the ACLs deny topic "+idsTopic)

	deleteTopic(t, bootstrap, schemasTopic)
	r.awaitHealth(503, "Do not restart")
	late := open(t, bootstrap)
	late.awaitHealth(503, "another instance has found")
	late.run([][3]string{{"POST /subjects/t/versions", body(`"long"`), "!50001"}})
	r.run([][3]string{{"POST /restore", "", `{"restoredVersions":1}`}})
	late.run([][3]string{{"POST /subjects/t/versions", body(`"long"`), `~"id":2,`}})
}

func TestTruncatedIDsAreNotAssignedAgain(t *testing.T) {
	testbed.Require(t)
	t.Parallel()
	cluster := ottlatest.NewCluster(t, ottlatest.Nodes(testbed.UncleanNodes),
		ottlatest.Property("transaction.state.log.num.partitions", "1"),
		ottlatest.Property("transaction.state.log.replication.factor", "5"))
	bootstrap := cluster.Bootstrap()[0]
	client := testbed.Client(t, bootstrap)
	unclean := testbed.CreateUncleanTopic(t, cluster, client, schemasTopic, "compact")
	_, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, testbed.UncleanNodes, nil, idsTopic)
	must(t, err)
	r := open(t, bootstrap)
	r.run([][3]string{{"POST /subjects/kept/versions", body(`"int"`), `~"id":1,`}})
	unclean.StopFollower()
	r.run([][3]string{{"POST /subjects/lost/versions", body(`"long"`), `~"id":2,`}})
	unclean.ElectFollower()
	r.awaitHealth(503, "log truncation")
	late := open(t, bootstrap)
	late.run([][3]string{
		{"GET /subjects", "", `["kept"]`},
		{"POST /subjects/new/versions", body(`"string"`), "!50001"},
	})
	r.run([][3]string{{"POST /restore", "", `{"restoredVersions":1}`}})
	late.run([][3]string{
		{"GET /subjects", "", `["kept","lost"]`},
		{"POST /subjects/new/versions", body(`"string"`), `~"id":3,`},
	})
}

func schemaRecord(subject string, version, id int, schema string) *kgo.Record {
	value := schemaValue{Subject: subject, Version: version, ID: id, content: content{Schema: schema}}
	return &kgo.Record{Key: marshal(keyOf("SCHEMA", subject, version)), Value: marshal(value)}
}

func TestWhichTopicsReplaceAKnownState(t *testing.T) {
	stateOf := func(records ...*kgo.Record) *state {
		s := newState("BACKWARD")
		for _, r := range records {
			must(t, s.apply(r.Key, r.Value))
		}
		return s
	}
	schema := schemaRecord("s", 1, 1, `"int"`)
	reserved := highestIDRecord("", 1)
	restoredOnce := marker{restores: 1}.record()
	known := stateOf(schema)
	for _, c := range []struct {
		name               string
		topic              *state
		replaces, conflict bool
	}{
		{name: "empty", topic: stateOf()},
		{name: "only the IDs are reserved", topic: stateOf(reserved)},
		{name: "a copy", topic: stateOf(schema), replaces: true},
		{name: "a copy that is marked as lost", topic: stateOf(schema, marker{lost: true}.record())},
		{name: "restored without the schema", topic: stateOf(reserved, restoredOnce), replaces: true},
		{name: "restored without its ID", topic: stateOf(restoredOnce)},
		{name: "the ID is reused", topic: stateOf(schemaRecord("t", 1, 1, `"long"`), restoredOnce), conflict: true},
		{name: "the version is reused", topic: stateOf(schemaRecord("s", 1, 2, `"long"`)), conflict: true},
	} {
		if got := c.topic.replaces(known); got != c.replaces {
			t.Errorf("%s: replaces is %v", c.name, got)
		}
		if _, _, err := c.topic.restore(known, nil, true); (err != nil) != c.conflict {
			t.Errorf("%s: restore returns %v", c.name, err)
		}
	}
}

func TestStartAtACompactionGapWritesNothing(t *testing.T) {
	t.Parallel()
	bootstrap := ottlatest.NewCluster(t, ottlatest.Property("log.cleaner.backoff.ms", "20")).Bootstrap()[0]
	config := record("CONFIG", "", members{"compatibilityLevel": "FULL"})
	testbed.EndInGap(t, bootstrap, &kgo.Record{Topic: "_schemas", Key: config.Key, Value: config.Value})
	r := open(t, bootstrap)
	r.run([][3]string{{"GET /config", "", `{"compatibilityLevel":"FULL"}`}})
	if ends, err := r.store().follower.Ends(t.Context(), fetch.ReadUncommitted); err != nil || ends[0].Offset != 3 {
		t.Errorf("the topic ends at %v: %v", ends, err)
	}
}
