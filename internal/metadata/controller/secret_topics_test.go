package controller

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/secrettopic"
	"ottla.dev/ottla/internal/security/acl"
)

// allow takes ACLs such as "User:ann topic * read write", with an optional host such as "@10.0.0.1" at the end.
func (w standbyWorld) allow(rules ...string) {
	req := kmsg.NewPtrCreateACLsRequest()
	for _, rule := range rules {
		rule, host, hasHost := strings.Cut(rule, " @")
		if !hasHost {
			host = acl.Wildcard
		}
		words := strings.Fields(rule)
		kind, _ := acl.ParseResourceType(words[1])
		for _, name := range words[3:] {
			op, _ := acl.ParseOperation(name)
			req.Creations = append(req.Creations, kmsg.CreateACLsRequestCreation{
				ResourceType: kmsg.ACLResourceType(kind), ResourceName: words[2], Principal: words[0], Host: host,
				ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
				Operation:           kmsg.ACLOperation(op), PermissionType: kmsg.ACLPermissionTypeAllow,
			})
		}
	}
	w.handle(req)
}

// wantLiteral compares the ACLs that name a topic.
func (w standbyWorld) wantLiteral(topic string, want ...string) {
	w.t.Helper()
	var got []string
	for r := range w.img.ACLs() {
		if b := acl.FromRecord(r); b.Name == topic {
			got = append(got, strings.TrimSuffix(fmt.Sprintf("%s %s @%s", b.Principal, b.Operation, b.Host), " @*"))
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		w.t.Errorf("the ACLs of %s are %q, want %q", topic, got, want)
	}
}

func upgradedWithTopics(t *testing.T, authorizer *acl.Config, topics ...string) standbyWorld {
	w := upgradedWorld(t, Config{Authorizer: authorizer, ACLGroups: true})
	w.registerWith("1", defaults.Feature)
	w.play(t, "beat 1")
	req := kmsg.NewPtrCreateTopicsRequest()
	for _, name := range topics {
		req.Topics = append(req.Topics,
			kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: 1, ReplicationFactor: 1})
	}
	w.handle(req)
	if w.img.NumTopics() != len(topics) {
		t.Fatal("the topics were not created")
	}
	return w
}

func (w standbyWorld) mark(topic, sender string, inUse bool) {
	request := secrettopic.Request{Topic: topic, InUse: inUse}
	value, _ := json.Marshal(secrettopic.Change{Request: request, Principal: sender})
	if err := w.commit(w.c.markSecret(w.env(), value)); err != nil {
		w.t.Fatal(err)
	}
}

func TestTheUpgradeKeepsASecretTopicOnlyForWorkersAndStandbys(t *testing.T) {
	w := upgradedWithTopics(t, &acl.Config{SuperUsers: []string{"User:root"}}, "connect-configs", "orders")
	w.allow(
		"User:analyst topic * read describe-configs", "User:analyst group * read",
		"User:producer topic * write",
		"User:root topic * all",
		"User:admin topic * all", "User:admin cluster kafka-cluster alter",
		"User:worker topic * read write @10.0.0.1",
		"Group:workers topic * all", "User:member user Group:workers describe-tokens",
		"User:standby topic * read describe-configs", "User:standby group * describe",
	)
	w.mark("connect-configs", "User:worker", true)
	if marks := secrettopic.Of(w.img); len(marks.Stated) > 0 {
		t.Fatalf("a topic is marked before the adoption: %v", marks)
	}
	w.checkDefaults()
	if got := secrettopic.Of(w.img).Protected(); !slices.Equal(got, []string{"connect-configs"}) {
		t.Errorf("the secret topics are %q", got)
	}
	w.wantLiteral("connect-configs",
		"Group:workers CREATE", "Group:workers DESCRIBE_CONFIGS", "Group:workers READ", "Group:workers WRITE",
		"User:standby DESCRIBE_CONFIGS", "User:standby READ",
		"User:worker READ @10.0.0.1", "User:worker WRITE @10.0.0.1")
}

func TestTheUpgradeStopsNoWorkerThatHasNoACL(t *testing.T) {
	open := upgradedWithTopics(t, &acl.Config{AllowEveryone: true}, "connect-configs")
	open.allow("User:admin cluster kafka-cluster all")
	open.checkDefaults()
	open.wantLiteral("connect-configs", "User:* CREATE", "User:* DESCRIBE_CONFIGS", "User:* READ", "User:* WRITE")

	unsecured := upgradedWithTopics(t, nil, "connect-configs")
	unsecured.checkDefaults()
	unsecured.wantLiteral("connect-configs")
}

func TestAMarkKeepsANewTopicOnlyForItsSender(t *testing.T) {
	w := upgradedWithTopics(t, &acl.Config{}, "new", "used")
	w.allow("User:one topic * read write", "User:two topic * read write")
	w.checkDefaults()
	w.mark("new", "User:one", false)
	w.mark("new", "User:two", true)
	w.wantLiteral("new", "User:one READ", "User:one WRITE")
	w.mark("used", "User:one", true)
	w.wantLiteral("used", "User:one READ", "User:one WRITE", "User:two READ", "User:two WRITE")

	replace := kmsg.NewPtrAlterConfigsRequest()
	replace.Resources = []kmsg.AlterConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "new"},
	}
	w.handle(replace)
	if !secrettopic.Of(w.img).Stated["new"] {
		t.Error("AlterConfigs has removed a mark that it does not name")
	}
}
