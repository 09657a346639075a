package runtime

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

func TestDenialsNameTheMissingRight(t *testing.T) {
	t.Parallel()
	b := newBed(
		t,
		1,
		ottlatest.Property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
		ottlatest.Property("allow.everyone.if.no.acl.found", "true"),
	)
	topics := (*kadm.ACLBuilder).Topics
	groups := (*kadm.ACLBuilder).Groups
	ids := (*kadm.ACLBuilder).TransactionalIDs
	for i, c := range []struct {
		kind      func(*kadm.ACLBuilder, ...string) *kadm.ACLBuilder
		suffix    string
		operation kadm.ACLOperation
		want      string
	}{
		{topics, "-in", kadm.OpAll, "Read (for an input) or Write (for an output) on the topic"},
		{topics, "-in", kadm.OpRead, "Read on the topic"},
		{topics, "-out", kadm.OpWrite, "Write on the topic"},
		{topics, "-counts", kadm.OpWrite, "Write on the topic"},
		{groups, "", kadm.OpRead, `Read on the group "a4"`},
		{ids, "-", kadm.OpAll, `Write on the transactional IDs with the prefix "a5-"`},
		{topics, "-counts", kadm.OpCreate, "Create on the topic"},
	} {
		id := fmt.Sprint("a", i)
		top := wordCount()
		top.Subtopologies[0].Inputs[0].Topic = id + "-in"
		top.Subtopologies[1].Outputs[0].Topic = id + "-out"
		b.create(1, id+"-in", id+"-out")
		b.produce(&kgo.Record{Topic: id + "-in", Value: []byte("word")})
		acl := func(a *kadm.ACLBuilder) {
			results, err := b.adm.CreateACLs(t.Context(), a)
			must(t, err)
			must(t, results[0].Err)
			wait.For(t, "the ACLs", func() error {
				if found, err := b.adm.DescribeACLs(t.Context(), a); err != nil || len(found[0].Described) == 0 {
					return fmt.Errorf("ACLs %+v, %w", found, err)
				}
				return nil
			})
		}
		prefixed := func() *kadm.ACLBuilder {
			return c.kind(kadm.NewACLs(), id+c.suffix).ResourcePatternType(kadm.ACLPatternPrefixed)
		}
		acl(prefixed().Allow("User:*").AllowHosts("*").Operations(kadm.OpAll))
		acl(prefixed().Deny("User:*").DenyHosts("*").Operations(c.operation))
		if c.operation == kadm.OpCreate { // the right on the cluster covers all topics
			acl(kadm.NewACLs().
				Clusters().
				ResourcePatternType(kadm.ACLPatternLiteral).
				Allow("User:*").
				AllowHosts("*").
				Operations(kadm.OpAll))
			acl(kadm.NewACLs().
				Clusters().
				ResourcePatternType(kadm.ACLPatternLiteral).
				Deny("User:*").
				DenyHosts("*").
				Operations(kadm.OpCreate))
		}
		b.start(top, Config{ID: id}).fails("allow the operation " + c.want)
	}
}
