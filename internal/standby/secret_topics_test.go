package standby_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/secrettopic"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
)

func TestASecretTopicIsCopiedWithItsMarkOrReportedAsHidden(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		secure(p.A, "copier")
		p.A.CreateTopic("connect-configs", 1, memcluster.Props{secrettopic.Key: "true"})
		p.A.CreateTopic("connect-offsets", 1, nil)
		p.A.CreateTopic("connect-status", 1, nil)
		grant(p.A, "copier", kadm.NewACLs().Topics("*"), kadm.OpRead, kadm.OpDescribeConfigs)
		login := fmt.Sprintf(`%s username="copier" password=%q;`, plainModule, passwordOf("copier"))
		create := func() (problems []string) {
			req := standbyop.CreateRequest{Execute: true, Standby: mirror.Standby{Name: name, Client: map[string]string{
				"bootstrap.servers": "a1" + saslPort,
				"security.protocol": "SASL_PLAINTEXT",
				"sasl.mechanism":    config.Plain,
				"sasl.jaas.config":  login,
			}}}
			type response struct{ Problems []string }
			plan, err := operation.Call[response](p.B.Context(), producer(p.B), standbyop.Create, req)
			must(t, err)
			return plan.Problems
		}
		mentions(t, "problems", create(), "topic connect-configs: the source hides it")

		// The manual's login has this right for its checkpoints.
		grant(p.A, "copier", kadm.NewACLs().Clusters(), kadm.OpAlter)
		equal(t, "problems", len(create()), 0)
		p.B.AwaitCheckpoint(name)
		equal(t, "the mark", secrettopic.Of(p.B.Running().Image()).Stated["connect-configs"], true)
	})
}
