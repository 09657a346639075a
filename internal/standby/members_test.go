package standby_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/standbytest"
)

func TestSwitchOverWaitsForMembersThatHaveNotCommitted(t *testing.T) {
	for kind, join := range map[string]func(group string) []kgo.Opt{
		"classic": func(group string) []kgo.Opt { return []kgo.Opt{kgo.ConsumerGroup(group)} },
		"consumer": func(group string) []kgo.Opt {
			return []kgo.Opt{kgo.ConsumerGroup(group), kgo.ServerSideBalancer()}
		},
		"share": func(group string) []kgo.Opt { return []kgo.Opt{kgo.ShareGroup(group)} },
	} {
		t.Run(kind, func(t *testing.T) {
			withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
				p.A.CreateTopic("orders", 1, nil)
				p.A.CreateTopic("other", 1, nil)
				p.B.Follow(name, p.A)
				member := p.A.Client(append(join("billing"), kgo.ConsumeTopics("orders"))...)
				member.PauseFetchTopics("orders") // a fetch would give a share group its start offset
				p.A.Client(append(join("unrelated"), kgo.ConsumeTopics("other"))...)
				pass(time.Minute)
				groups, err := p.A.Admin().ListGroupsByType(t.Context(), []string{kind})
				must(t, err)
				equal(t, "groups of the type", len(groups), 2)

				waitsFor(p.B, "members at the source: billing", "orders")
				member.Close()
				p.B.AwaitPromotion(standbyop.PromoteRequest{Name: name, Topics: []string{"orders"}})
			})
		})
	}
}

func TestSwitchOverWarnsOfGroupsThatTheLoginMayNotDescribe(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		secure(p.A, "copier")
		p.A.CreateTopic("orders", 1, nil)
		p.A.CreateTopic("other", 1, nil)
		grant(p.A, "copier", kadm.NewACLs().Topics("orders"), kadm.OpRead, kadm.OpDescribeConfigs)
		grant(p.A, "copier", kadm.NewACLs().Groups("*"), kadm.OpDescribe)
		def := mirror.Standby{Name: name, Client: map[string]string{
			"bootstrap.servers": "a1" + saslPort,
			"security.protocol": "SASL_PLAINTEXT",
			"sasl.mechanism":    config.Plain,
			"sasl.jaas.config":  fmt.Sprintf(`%s username="copier" password=%q;`, plainModule, passwordOf("copier")),
		}}
		p.B.MustCreate(standbyop.CreateRequest{Execute: true, Standby: def})
		p.A.Client(kgo.ConsumerGroup("unrelated"), kgo.ServerSideBalancer(), kgo.ConsumeTopics("other"))
		pass(time.Minute)
		plan, err := p.B.Promote(standbyop.PromoteRequest{Name: name, Execute: true})
		must(t, err)
		equal(t, "waiting", fmt.Sprint(plan.Waiting), "[]")
		equal(t, "done", plan.Done, true)
		mentions(t, "warnings", plan.Warnings, "does not wait for their members: unrelated")
	})
}
