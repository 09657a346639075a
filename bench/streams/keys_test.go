package streams_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// fillKeys writes one record for each of a number of keys, and returns a query that groups by them.
func (g *rig) fillKeys(keys int) query {
	topic := fmt.Sprint("keys", keys)
	g.create(topic)
	r := rand.New(rand.NewPCG(9, 10))
	g.fill(keys, func(i int) *kgo.Record { return joinRecord(r, topic, i, r.IntN(1000), i) })
	return query{text: "SELECT _key AS k, count(*) AS n, sum(amount) AS total FROM " + topic + " GROUP BY _key"}
}

// BenchmarkKeys prints the cost of a materialized view, and of one with ten times the records and groups.
func BenchmarkKeys(b *testing.B) {
	g := newRig(b)
	fmt.Println("| Keys | Records per CPU second | Peak MB |")
	fmt.Println("|---|---|---|")
	for _, keys := range []int{*events / 20, *events / 2} {
		q := g.fillKeys(keys)
		runs := g.alternate(fmt.Sprint(keys, " keys"), func() result { return g.persistent(q, keys) })
		fmt.Printf("| %d | %.0f | %.0f |\n", keys, rate(keys, runs[0]), memory(runs[0]))
	}
}
