package standby_test

import (
	"fmt"
	"testing"
	"time"

	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/standbytest"
)

func TestRestartedStandbyReachesItsSourceThroughAnyBroker(t *testing.T) {
	withPair(t, 3, nil, func(t *testing.T, p *standbytest.Pair) {
		const partitions = 3 // so that each broker of the standby copies
		p.A.CreateTopic("orders", partitions, nil)
		commit(p.A, "billing", "orders", 0)
		def := p.B.Standby(name, p.A)
		def.Client["bootstrap.servers"] = p.A.Node(3).BrokerAddr()
		p.B.MustCreate(standbyop.CreateRequest{Standby: def})
		p.B.AwaitCheckpoint(name)

		p.A.Stop(p.A.Node(2))
		equal(t, "brokers while one is down", fmt.Sprint(p.B.AwaitCheckpoint(name).Brokers), "[a1:9092 a2:9092]")
		p.A.Start(p.A.Node(2))
		pass(10 * time.Second)

		p.A.Stop(p.A.Node(3))
		for _, n := range p.B.Nodes {
			p.A.Net.Cut(n.Host, p.A.Node(3).Host, true) // a host that is switched off does not refuse connections
			n.Kill()
		}
		p.B.Start(p.B.Nodes...)
		for index := range int32(partitions) {
			produce(p.A, "orders", index, "new")
		}
		commit(p.A, "billing", "orders", 1)
		p.B.AwaitCheckpoint(name)
		p.B.AwaitPromotion(standbyop.PromoteRequest{Name: name})
		for index := range int32(partitions) {
			equal(t, "records", records(p.B, "orders", index), "0=new")
		}
		equal(t, "offset", committed(p.B, "billing", "orders"), 1)
	})
}
