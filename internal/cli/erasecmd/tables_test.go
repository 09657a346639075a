package erasecmd_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
)

// declare creates the topic cust, and an entry of SQL's catalog with further fields of its table.
func (r *rig) declare(fields string) {
	r.c.CreateTopic("cust", 1, memcluster.Props{"delete.retention.ms": "600000"})
	r.c.CreateTopic(servicetopic.SQLCatalog, 1, compacted())
	r.write(servicetopic.SQLCatalog, 0, `cust/a={"kind":"table","name":"cust","table":{"topic":"cust"`+fields+`}}`)
}

// allowOnly takes all other rights on a resource from all users.
func (r *rig) allowOnly(acl *kadm.ACLBuilder, operations ...kadm.ACLOperation) {
	acl = acl.Allow("User:*").ResourcePatternType(kadm.ACLPatternLiteral).Operations(operations...)
	_, err := r.c.Admin().CreateACLs(r.t.Context(), acl)
	r.check(err)
	bubble.Elapse(time.Second)
}

func withAuthorizer() memcluster.Props {
	return memcluster.Props{
		"authorizer.class.name": config.StandardAuthorizer, "allow.everyone.if.no.acl.found": "true",
	}
}

func TestNoOlderValueOfATableBecomesCurrent(t *testing.T) {
	row := func(email string) string { return `{"id":1,"email":"` + email + `"}` }
	event := func(email string) string { return `{"before":null,"after":` + row(email) + `,"op":"u"}` }
	for name, c := range map[string]struct {
		fields, flags string
		value         func(email string) string
	}{
		"primary key":   {fields: `,"primary_key":["id"]`, value: row},
		"keyed view":    {fields: `,"keyed":true`, value: row},
		"change events": {value: event},
		"stated":        {flags: " --as-table cust", value: row},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 1, nil, func(r *rig) {
				r.declare(c.fields)
				r.write("cust", 0, "1="+c.value("old"), "1="+c.value("new"), `2={"id":2}`)
				id := r.erase("erase cust --where value.email=new"+c.flags, "erased 2 records, and wrote 1 tombstone")
				r.has("cust", "0:2:2", "0:3:1")
				r.expect("erase cust --key 1 --execute", 0, "nothing to erase")
				r.expect("erase --receipt "+id, 3, "tombstones\tcust\tpending")
				r.expect("erase --execute --wait --receipt "+id, 0)
				r.has("cust", "0:2:2")
			})
		})
	}
}

// Backups can still have the tombstone, and so the key.
func TestAReceiptFollowsATombstoneThatCompactionHasRemoved(t *testing.T) {
	inBubble(t, 1, nil, func(r *rig) {
		configs := compacted()
		configs["delete.retention.ms"] = "1000"
		configs["max.compaction.lag.ms"] = "1000"
		r.c.CreateTopic("people", 1, configs)
		r.write("people", 0, "ann=1", "bob=2")
		id := r.erase("erase people --key ann", "wrote 1 tombstone")
		r.write("people", 0, "bob=3")
		bubble.Elapse(5 * time.Minute)
		r.has("people", "0:3:bob")
		r.expect("erase --receipt "+id, 3, "tombstones\tpeople\tpending")
		r.expect("erase --execute --wait --receipt "+id, 0, "complete\t2\t")
		r.expect("erase --receipt "+id, 0)
	})
}

func TestAKeyInSeveralPartitionsKeepsNoOlderValue(t *testing.T) {
	inBubble(t, 1, nil, func(r *rig) {
		r.c.CreateTopic("people", 2, compacted())
		r.write("people", 0, `ann={"e":"old"}`, `bob={"e":"bob"}`)
		r.write("people", 1, `ann={"e":"new"}`, `cat={"e":"cat"}`)
		r.expect("erase people --where value.e=new --execute", 1, "in other partitions of people", "--key")
		r.expect("erase people --where value.e=new --skip-unchecked", 0)
		r.erase("erase people --where value.e=cat", "erased 1 record")
		r.write("people", 0, `ann={"e":"new"}`, `ann={"e":"newer"}`)
		r.expect("erase people --where value.e=new --execute", 1, "in other partitions of people")
		r.erase("erase people --key ann", "erased 4 records, and wrote 2 tombstones")
	})
}

func TestAKeyThatIsNotTheRowsKeepsOtherPeoplesRecords(t *testing.T) {
	for _, fields := range []string{"", `,"primary_key":["id"]`} {
		inBubble(t, 1, nil, func(r *rig) {
			r.declare(fields)
			r.write("cust", 0, `1={"id":2,"n":"bob"}`, `1={"id":1,"n":"old"}`, `1={"id":1,"n":"ann"}`) // keyed by shop
			if fields != "" {
				r.expect("erase cust --where value.n=ann --execute", 1, "1 earlier record", "primary key (id)")
			}
			r.erase("erase cust --where value.id=1", "erased 2 records, and wrote 0")
			r.has("cust", "0:0:1")
		})
	}
}

func TestARowThatHasGoneToAnotherPersonIsNotDeleted(t *testing.T) {
	inBubble(t, 1, nil, func(r *rig) {
		r.c.CreateTopic("orders", 1, nil)
		event := func(before, after int) string {
			return fmt.Sprintf(`9={"before":{"customer":%d},"after":{"customer":%d},"op":"u"}`, before, after)
		}
		r.write("orders", 0, event(42, 42), event(42, 7))
		for _, field := range []string{"customer", "after.customer", "before.customer"} {
			r.expect("erase orders --execute --where value."+field+"=42", 1, "matches only by its old row")
		}
		r.write("orders", 0, event(7, 7))
		r.erase("erase orders --where value.customer=42", "erased 2 records, and wrote 0 tombstones")
		r.has("orders", "0:2:9")
	})
}

// addSink stores the config of a sink as a Connect worker does.
func (r *rig) addSink(properties string) {
	r.c.CreateTopic("connect-configs", 1, compacted())
	r.write("connect-configs", 0, `connector-s={"properties":{"connector.class":"IcebergSink",`+properties+`}}`)
}

func TestASinkWithAnUnknownKeyCostsNoOtherPersonsRecords(t *testing.T) {
	for _, properties := range []string{
		`"topics":"orders","iceberg.tables.upsert-mode-enabled":"true"`,
		`"topics.regex":"(?!orders).*","delete.enabled":"true"`,
	} {
		inBubble(t, 1, nil, func(r *rig) {
			r.addSink(properties)
			r.c.CreateTopic("orders", 1, nil)
			r.write("orders", 0, `1={"n":"bob"}`, `1={"n":"ann"}`) // keyed by shop
			r.expect("erase orders --where value.n=ann --execute", 1, "--as-table orders", "--as-events orders")
		})
	}
}

func TestADeadLetterTopicOfSeveralTopicsMustBeNamed(t *testing.T) {
	inBubble(t, 1, nil, func(r *rig) {
		r.addSink(`"topics":"customers,orders","errors.deadletterqueue.topic.name":"failed"`)
		for _, name := range []string{"customers", "failed"} {
			r.c.CreateTopic(name, 1, nil)
			r.write(name, 0, "42=a") // in failed, it may be the order 42
		}
		r.expect("erase customers --key 42 --execute", 1, "topic failed may have copies", "--skip-topic failed")
		r.erase("erase customers failed --key 42", "erased 2 records")
	})
}

func TestAUserWhoCannotSeeTheReadersDecides(t *testing.T) {
	inBubble(t, 1, withAuthorizer(), func(r *rig) {
		r.declare(`,"primary_key":["id"]`)
		r.write("cust", 0, `1={"n":"old"}`, `1={"n":"ann"}`)
		r.allowOnly(kadm.NewACLs().Topics(servicetopic.SQLCatalog), kadm.OpDescribe)
		r.expect("erase cust --where value.n=old", 0, "--operation read --topic _ottla_sql")
		r.expect("erase cust --where value.n=ann --execute", 1, "--key", "--as-table cust", "--as-events cust")
		r.erase("erase cust --where value.n=ann --as-events cust", "erased 1 record")
	})
}

func TestUnseenGroupsDoNotKeepAReceiptPending(t *testing.T) {
	inBubble(t, 1, withAuthorizer(), func(r *rig) {
		r.c.CreateTopic("orders", 1, nil)
		r.write("orders", 0, "42=a")
		r.expect("consume orders --group g --end", 0)
		r.allowOnly(kadm.NewACLs().Groups("g"), kadm.OpDescribeConfigs)
		id := r.erase("erase orders --key 42")
		r.expect("erase --wait --receipt "+id, 0, "groups\tnot checked", "--group '*'")

		r.allowOnly(kadm.NewACLs().Clusters(), kadm.OpClusterAction)
		r.expect("erase --receipt "+id, 3, "unknown\ttopics\tpending", "--operation describe --cluster")
	})
}

func TestCopiesAreErasedOrLeftOutExplicitly(t *testing.T) {
	inBubble(t, 1, withAuthorizer(), func(r *rig) {
		r.c.CreateTopic(servicetopic.SQLCatalog, 1, compacted())
		r.write(servicetopic.SQLCatalog, 0, `q/a={"kind":"insert","inputs":["orders"],"table":{"topic":"target"}}`)
		for _, name := range []string{"orders", "__dlq.orders", "target"} {
			r.c.CreateTopic(name, 1, nil)
			r.write(name, 0, "42=a", "7=b")
		}
		r.expect("erase orders --key 42 --execute", 1, "topic target may have copies", "--skip-topic target")
		r.allowOnly(kadm.NewACLs().Topics("target"), kadm.OpDescribe)
		r.expect("erase orders --key 42 --execute", 1, "you may not read it")
		r.erase("erase orders --key 42 --skip-topic target", "erased 2 records")
		r.has("__dlq.orders", "0:1:7")
	})
}
