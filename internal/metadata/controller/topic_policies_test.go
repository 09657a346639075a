package controller

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/deadletter"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/topicpolicy"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/security/acl"
)

const (
	teamKey  = "ottla.topic.policy.team"
	teamRule = `prefix=pay.; pattern=pay\.[a-z]+; partitions=..4; replication.factor=2..; retention.ms=..1s; ` +
		"partition.budget=9"
	strictRule = "prefix=*; pattern=nothing; partitions=7; replication.factor=9; retention.ms=..1s"

	defaultKey = "log.retention.ms"

	admitted = ": NONE"
)

// newPolicyWorld has three brokers whose default retention is 5 s, and the topics pay.new and pay.old. The second
// breaks teamRule.
func newPolicyWorld(t *testing.T, rule string) standbyWorld {
	w := standbyWorld{newWorld(Config{
		RecordHistory:     true,
		ReplicationFactor: 2,
		Authorizer:        &acl.Config{SuperUsers: []string{"User:admin"}},
		Undelete:          func(*image.Image) time.Duration { return time.Hour },
	}), t}
	w.c.cfg.Configs.CheckTopic = nil
	w.c.cfg.Configs.Inherited = func(_ *image.Image, cluster, own map[string]string, _ int) map[string]string {
		return map[string]string{"retention.ms": cmp.Or(own[defaultKey], cluster[defaultKey], "5000")}
	}
	w.play(t, "activate")
	for _, id := range []string{"1", "2", "3"} {
		w.registerWith(id, defaults.Feature, mirror.Feature, trash.Feature)
		w.play(t, "beat "+id)
	}
	w.play(t, "create pay.new partitions=2 rf=2 config=retention.ms:500")
	w.play(t, "create pay.old partitions=5 rf=1 config=retention.ms:9000")
	w.equal(w.setRule(teamKey, rule), "")
	return w
}

// setRule returns the error's message.
func (w standbyWorld) setRule(key, rule string) string {
	req := w.configs("config", args{words: []string{"4:"}, keys: map[string][]string{"set": {key + ":" + rule}}})
	if r := w.handle(req).Response.(*kmsg.IncrementalAlterConfigsResponse).Resources[0]; r.ErrorCode != 0 {
		return *r.ErrorMessage
	}
	return ""
}

// as returns the response to a command of a user, who may add an intent to CreateTopics.
func (w standbyWorld) as(user, command string, intent *topicpolicy.Intent) (kmsg.Request, string) {
	name, a := parse(command)
	req, _ := w.request(w.t, name, a)
	if intent != nil {
		intent.AddTo(&req.(*kmsg.CreateTopicsRequest).UnknownTags)
	}
	r := must(w.c.Handle(w.env(), req, Requester{Principal: model.Principal{Type: "User", Name: user}}))
	if err := w.commit(r); err != nil {
		w.t.Fatal(err)
	}
	return req, respond(r.Response)
}

// judges checks the last line of the response to a command: it is admitted, or a violation with some text.
func (w standbyWorld) judges(user, command string, intent *topicpolicy.Intent, want string) kmsg.Request {
	w.t.Helper()
	req, response := w.as(user, command, intent)
	lines := strings.Split(strings.TrimSpace(response), "\n")
	last := lines[len(lines)-1]
	isViolation := strings.Contains(last, "POLICY_VIOLATION") && strings.Contains(last, `The rule is "prefix=`)
	if !strings.Contains(last, want) || isViolation == (want == admitted) {
		w.t.Errorf("%s: got %q, want %q", command, response, want)
	}
	return req
}

// A request that the controller handles must have a violation in this test, or be listed as harmless.
func TestEveryWayOfChangingATopicObeysThePolicies(t *testing.T) {
	const fine = " config=retention.ms:1"
	harmless := []kmsg.Key{
		kmsg.BrokerRegistration, kmsg.BrokerHeartbeat, kmsg.UnregisterBroker, kmsg.UnregisterController,
		kmsg.UpdateFeatures, kmsg.ControllerRegistration, kmsg.AllocateProducerIDs, kmsg.DeleteTopics,
		kmsg.AlterPartition, kmsg.ListPartitionReassignments, kmsg.ElectLeaders, kmsg.CreateACLs, kmsg.DeleteACLs,
		kmsg.AlterUserSCRAMCredentials, kmsg.AlterClientQuotas, kmsg.CreateDelegationToken,
		kmsg.RenewDelegationToken, kmsg.ExpireDelegationToken,
	}
	covered := append(harmless, kmsg.AssignReplicasToDirs) // TestAnUndeleteUnderANewNameIsANewTopic
	for command, want := range map[string]string{
		"create other partitions=50 rf=1":           admitted,
		"create pay.a partitions=2" + fine:          admitted,
		"create pay.A" + fine:                       "the name does not match",
		"create pay.a":                              "retention.ms is 5000, but must be at most 1s",
		"create pay.a validate rf=1" + fine:         "replication.factor is 1",
		"create pay.a assign=0:1" + fine:            "replication.factor is 1",
		"create pay.a partitions=3" + fine:          "would have 10 partitions together",
		"create pay.a pay.b partitions=2" + fine:    "would have 11 partitions together",
		"add pay.new count=4":                       admitted,
		"add pay.new count=5 validate":              "partitions is 5",
		"add pay.old count=6":                       "partitions is 6",
		"config 2:pay.new set=retention.ms:1000":    admitted,
		"config 2:pay.new set=retention.ms:-1":      "retention.ms is unlimited",
		"config 2:pay.new delete=retention.ms":      "retention.ms is 5000",
		"config 2:pay.old set=cleanup.policy:x":     admitted,
		"config 2:pay.old set=retention.ms:8000":    admitted,
		"config 2:pay.old set=retention.ms:9001":    "retention.ms is 9001",
		"replace 2:pay.new set=cleanup.policy:x":    "retention.ms is 5000",
		"replace 2:pay.new set=retention.ms:1":      admitted,
		"reassign pay.new/0 to=1":                   "replication.factor is 1",
		"reassign pay.new/0 to=1,2,3":               admitted,
		"reassign pay.old/0 to=3":                   admitted,
		"create __dlq.pay.new":                      admitted,
		"create __dlq.pay.new partitions=3":         "would have 10 partitions together",
		"create __dlq.pay.missing":                  "retention.ms is unlimited",
		"create pay.app-store-changelog" + fine:     "the name does not match",
		"create _ottla_returned.pay.a partitions=5": "partitions is 5",
	} {
		req := newPolicyWorld(t, teamRule).judges("admin", command, nil, want)
		if want != admitted {
			covered = append(covered, kmsg.Key(req.Key()))
		}
	}
	w := newPolicyWorld(t, teamRule)
	for key := range int16(kmsg.MaxKey + 1) {
		req := kmsg.RequestForKey(key)
		if req == nil || slices.Contains(covered, kmsg.Key(key)) {
			continue
		}
		if _, err := w.c.Handle(w.env(), req, Requester{}); err == nil {
			t.Errorf("if %s can create or change a topic, check it in topic_policies.go", kmsg.NameForKey(key))
		}
	}
}

// newHeirWorld has a rule for a retention of 1 to 9 s, and the topic pay.heir, which inherits 5 s.
func newHeirWorld(t *testing.T) standbyWorld {
	w := newPolicyWorld(t, "prefix=pay.; retention.ms=1s..9s; partition.budget=12")
	w.judges("admin", "create pay.heir", nil, admitted)
	return w
}

func TestADefaultCannotMakeATopicBreakARule(t *testing.T) {
	const (
		set     = " set=" + defaultKey + ":"
		remove  = " delete=" + defaultKey
		heir    = "Topic 'pay.heir' violates the topic policy 'team': "
		rule    = " set=" + teamKey + ":prefix=pay.;retention.ms="
		atMost4 = "config 4:" + rule + "..4s"
	)
	for _, c := range []struct {
		commands []string // all but the last are admitted
		want     string
	}{
		{[]string{"config 4:" + set + "9000"}, admitted},
		{[]string{"config 4:" + set + "-1"}, heir + "retention.ms is unlimited"},
		{[]string{"config 4: validate" + set + "1"}, heir + "retention.ms is 1,"},
		{[]string{"config 4:2" + set + "-1"}, heir + "retention.ms is unlimited"},
		{[]string{"replace 4:2" + set + "-1"}, heir + "retention.ms is unlimited"},
		{[]string{"config 4:2" + set + "2000", "config 4:" + set + "-1"}, heir + "on broker 1, retention.ms"},
		{[]string{"config 2:pay.heir set=retention.ms:2000", "config 4:" + set + "-1"}, admitted},
		{[]string{"delete pay.heir", "config 4:2" + set + "-1", "create pay.b"}, "on broker 2, retention.ms"},

		// The rules of the same change decide, and a topic may stay out of range or approach it.
		{[]string{"config 4:" + set + "-1" + rule + "1s.."}, admitted},
		{[]string{"config 4:" + set + "-1 delete=" + teamKey}, admitted},
		{[]string{"replace 4:" + set + "-1 set=min.insync.replicas:1"}, admitted},
		{[]string{"config 4:" + set + "8000" + rule + "..6s"}, heir + "retention.ms is 8000"},
		{[]string{atMost4, "config 4:" + set + "4500"}, admitted},
		{[]string{atMost4, "config 4:" + set + "5001"}, heir + "retention.ms is 5001"},
		{[]string{atMost4, "config 4:" + set + "3000", "config 4:" + remove}, heir + "retention.ms is 5000"},
		{[]string{atMost4, "config 4:2" + set + "3000", "config 4:2" + remove}, heir + "retention.ms is 5000"},
	} {
		w := newHeirWorld(t)
		last := len(c.commands) - 1
		for _, command := range c.commands[:last] {
			if _, response := w.as("admin", command, nil); !strings.Contains(response, admitted) {
				t.Fatalf("%s: %s", command, response)
			}
		}
		w.judges("admin", c.commands[last], nil, c.want)
	}
}

func TestTheResourcesOfOneRequestAreJudgedTogether(t *testing.T) {
	commands := []string{"config 2:pay.heir delete=retention.ms", "config 4: set=" + defaultKey + ":-1"}
	for range 2 {
		w := newHeirWorld(t)
		w.judges("admin", "config 2:pay.heir set=retention.ms:2000", nil, admitted)
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		for _, command := range commands {
			one := w.configs(parse(command)).(*kmsg.IncrementalAlterConfigsRequest)
			req.Resources = append(req.Resources, one.Resources...)
		}
		results := w.handle(req).Response.(*kmsg.IncrementalAlterConfigsResponse).Resources
		w.equal([]int16{results[0].ErrorCode, results[1].ErrorCode}, []int16{0, kerr.PolicyViolation.Code})
		slices.Reverse(commands)
	}
}

func TestAnnouncedPartitionsOnlyUseUpABudget(t *testing.T) {
	w := newHeirWorld(t) // its topics have 8 partitions
	for want, totals := range map[string]map[string]int32{
		admitted:             {"pay.a": 1, "pay.old": 6, "other": 9},
		"have 13 partitions": {"pay.a": -1, "pay.old": 7},
		"have 14 partitions": {"pay.a": 4, "pay.old": 0},
	} {
		w.judges("alice", "create pay.z partitions=2 validate", &topicpolicy.Intent{Partitions: totals}, want)
	}
}

// A default within the range needs no pass over the topics. One beyond it does, and here each topic overrides it.
func BenchmarkADefaultWith100000Topics(b *testing.B) {
	w := newWorld(Config{})
	cluster := image.ConfigResource{Type: image.BrokerConfig}
	recs := []record.Metadata{configRecord(cluster, teamKey, "prefix=*; retention.ms=..9s")}
	recs = append(recs, record.NewRegisterBrokerRecord())
	for i := range 100_000 {
		topic := record.NewTopicRecord()
		topic.Name = fmt.Sprint("t", i)
		topic.TopicID = model.UUID{1, byte(i), byte(i >> 8), byte(i >> 16)}
		of := image.ConfigResource{Type: image.TopicConfig, Name: topic.Name}
		partition := record.NewPartitionRecord()
		partition.TopicID = topic.TopicID
		partition.PartitionID = 0
		partition.Replicas = []int32{0}
		recs = append(recs, topic, partition, configRecord(of, "retention.ms", "1"))
	}
	img := must(withRecords(w.img, recs))
	w.c.cfg.Configs.Inherited = func(_ *image.Image, cluster, _ map[string]string, _ int) map[string]string {
		return map[string]string{"retention.ms": cluster[defaultKey]}
	}
	for _, value := range []string{"9000", "-1"} {
		next := must(withRecords(img, []record.Metadata{configRecord(cluster, defaultKey, value)}))
		b.Run(value, func(b *testing.B) {
			for b.Loop() {
				if err := w.c.storedPolicies(img).judge.AdmitDefaults(next, ""); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestAnUndeleteUnderANewNameIsANewTopic(t *testing.T) {
	w := newPolicyWorld(t, teamRule)
	w.play(t, "create other partitions=2 rf=2")
	topic, _ := w.img.Topic("other")
	w.equal(w.setRule(teamKey+"2", "prefix=other; partitions=1"), "")
	w.play(t, "delete other")
	entry, _ := trash.Find(w.img, topic.ID)
	for _, c := range []struct {
		name string
		want int16
	}{{"pay.other", kerr.PolicyViolation.Code}, {"other", 0}} {
		req := &trash.Undelete{Name: c.name, Deleted: entry.Deleted}
		for b := range w.img.Brokers() {
			copies := []trash.Copy{{Partition: 0}, {Partition: 1}}
			req.Holders = append(req.Holders, trash.Holder{Broker: b.ID, Epoch: b.Epoch, Copies: copies})
		}
		result, _ := w.send(ottlatag.TrashChange, trash.Change{ID: topic.ID, Undelete: req})
		w.equal(result.Code, c.want)
	}
}

func TestExemptionsCannotBeClaimed(t *testing.T) {
	long := strings.Repeat("x", model.MaxTopicName)
	w := newPolicyWorld(t, strictRule)
	restore := &topicpolicy.Intent{Copies: true}
	w.judges("admin", "create "+long, restore, admitted)
	for _, name := range []string{
		model.OffsetsTopic, model.StandbyTopic, "connect-offsets", model.RegistryIDsPrefix + "_schemas",
		"__dlq.pay.new", "_ottla_returned.__dlq.pay.new", deadletter.DefaultTopic(long),
	} {
		w.judges("alice", "create "+name, nil, admitted)
	}
	w.judges("alice", "add __dlq.pay.new count=8", nil, "partitions is 8")
	for _, name := range []string{"__x", "__dlq.x", "_ottla_returned.x", "_ottla_sqlx", model.RegistryIDsPrefix + "x"} {
		w.judges("alice", "create "+name, nil, "the name does not match")
	}
	w.judges("alice", "create _ottla_sql-v-changelog", nil, "Write on _ottla_sql")
	w.judges("admin", "create _ottla_sql-v-changelog", nil, admitted)
	w.judges("alice", "create x", restore, "the name does not match")

	removal := &topicpolicy.Intent{Changes: []topicpolicy.ConfigChange{{Type: image.BrokerConfig, Key: teamKey}}}
	w.judges("admin", "create x validate", removal, admitted)
	w.judges("alice", "create x validate", removal, "the name does not match")
	w.judges("alice", "create x", removal, "the name does not match")

	w.accepts(mirror.Change{
		Define: &mirror.Standby{Name: "dr", SourceID: "east", ReplicationFactor: 2},
		Create: []mirror.NewTopic{orders},
	})
	w.judges("admin", "config 2:orders set=retention.ms:-1", nil, admitted)

	breaches := w.c.storedPolicies(w.img).judge.Breaches(func(topic string) bool { return topic != long })
	w.equal(len(breaches), 1)
	w.equal(breaches[0].Topics, []string{"pay.new", "pay.old"})
}

func TestRulesAreValidatedWhenTheyAreSet(t *testing.T) {
	w := newPolicyWorld(t, teamRule)
	rejects := func(rule, want string) {
		t.Helper()
		if got := w.setRule(teamKey+"2", rule); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", rule, got, want)
		}
	}
	rejects("prefix=a; colour=1", "unknown key")
	rejects("prefix=pay.; partitions=1", "the rule team has the same prefix")
	w.registerWith("4")
	rejects("prefix=a; partitions=1", "nodes [4] would ignore it")
	w.judges("admin", "config 4: delete="+teamKey, nil, admitted)

	w = upgradedWorld(t, Config{})
	w.registerWith("1", defaults.Feature)
	rejects("prefix=a; partitions=1", "upgrade all nodes first")
}
