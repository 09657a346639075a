package undelete_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
)

// Each transaction writes the same value to two topics, of which one is deleted and undeleted again and again
// while nodes are killed. In the end both must have the same values.
func TestTransactionsStayAtomicUnderLoad(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			run(t, 3, tiertest.Props{"min.insync.replicas": "2"}, func(t *testing.T, c cluster) {
				// With some latency, fake time passes while a client retries without a pause.
				c.Net.SetDelay(func(string, string) time.Duration { return time.Millisecond })
				c.CreateTopic(orders, 1, nil)
				c.CreateTopic("audit", 1, nil)
				ctx, stop := context.WithCancel(context.Background())
				var writers sync.WaitGroup
				defer writers.Wait()
				defer stop()
				committed := make([][]string, 3)
				for i := range committed {
					writers.Go(func() { committed[i] = c.writePairs(ctx, fmt.Sprint("writer", i)) })
				}
				c.churn(rand.New(rand.NewPCG(seed, 0)))
				stop()
				writers.Wait()

				got := c.valuesUpToNow(orders)
				if want := c.valuesUpToNow("audit"); !slices.Equal(got, want) {
					t.Fatalf("the undeleted topic has\n%q\nand the other one\n%q", got, want)
				}
				acknowledged := slices.Concat(committed...)
				for _, value := range acknowledged {
					if !slices.Contains(got, value) {
						t.Errorf("%s is missing", value)
					}
				}
				if len(acknowledged) < 10 {
					t.Errorf("only %d transactions were committed", len(acknowledged))
				}
			})
		})
	}
}

// churn deletes and undeletes orders several times, and kills a node around some of these steps.
func (c cluster) churn(random *rand.Rand) {
	pause := func() { time.Sleep(time.Duration(random.IntN(2000)) * time.Millisecond) }
	maybeKill := func() {
		if random.IntN(3) == 0 {
			n := c.Nodes[random.IntN(len(c.Nodes))]
			n.Kill()
			pause()
			c.Start(n)
		}
	}
	for range 6 {
		pause()
		maybeKill()
		c.remove(orders)
		maybeKill()
		if random.IntN(2) == 0 {
			pause()
		}
		c.undelete(trash.UndeleteRequest{Name: orders})
	}
	pause()
}

// writePairs runs transactions until ctx ends, and returns the values of those that were committed.
func (c cluster) writePairs(ctx context.Context, id string) (committed []string) {
	const (
		step    = 100 * time.Millisecond
		timeout = 5 * time.Second
	)
	open := func() *kgo.Client { return c.Client(kgo.TransactionalID(id), kgo.TransactionTimeout(2*timeout)) }
	client := open()
	for number := 0; ctx.Err() == nil; number++ {
		value := fmt.Sprint(id, "-", number)
		attempt, cancel := context.WithTimeout(context.Background(), timeout)
		giveUp := context.AfterFunc(attempt, client.Close) // a record that may have been sent ignores its context
		err := client.BeginTransaction()
		for _, topic := range []string{orders, "audit"} {
			if err == nil {
				err = client.ProduceSync(attempt, &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr()
			}
			time.Sleep(step)
		}
		commit := number%3 != 0
		if err == nil {
			err = clienttest.End(attempt, client, kgo.TransactionEndTry(commit))
		}
		inTime := giveUp()
		cancel()
		if err == nil && commit {
			committed = append(committed, value)
		}
		if err != nil || !inTime {
			client.Close()
			client = open()
		}
	}
	return committed
}

// valuesUpToNow returns the sorted committed values of a topic. It waits for all open transactions to end.
func (c cluster) valuesUpToNow(topic string) (values []string) {
	c.T.Helper()
	const last = "last"
	if err := c.Client().
		ProduceSync(c.Context(), &kgo.Record{Topic: topic, Value: []byte(last)}).
		FirstErr(); err != nil {
		c.T.Fatal(err)
	}
	for offset := int64(0); !slices.Contains(values, last); {
		for _, r := range c.Consume(topic, 0, offset, 1) {
			values = append(values, string(r.Value))
			offset = r.Offset + 1
		}
	}
	slices.Sort(values)
	return values
}

// A broker that is cut off gets the deletion and the undeletion as one change.
func TestABrokerSeesOnlyTheResult(t *testing.T) {
	for _, name := range []string{orders, "old"} {
		t.Run(name, func(t *testing.T) {
			run(t, 3, nil, func(t *testing.T, c cluster) {
				c.CreateTopic(orders, 1, nil)
				c.Produce(orders, 0, 0, 10)
				c.commit("billing", orders, 4)
				away := c.Leader(orders, 0)
				cut := func(cut bool) {
					for _, n := range c.Nodes {
						if n != away {
							c.Net.Cut(n.Host, away.Host, cut)
						}
					}
				}
				cut(true)
				c.Net.Kill("10.0.0.1") // the clients' connections
				// The helpers use only the nodes that the cluster lists.
				all := c.Nodes
				c.Nodes = slices.DeleteFunc(slices.Clone(all), func(n *memcluster.Node) bool { return n == away })
				t.Cleanup(func() { c.Nodes = all })
				rest := cluster{Cluster: c.Cluster, admin: c.Admin()}
				rest.awaitISR(orders, 2)
				rest.Produce(orders, 0, 10, 20)
				rest.remove(orders)
				rest.undelete(trash.UndeleteRequest{Name: orders, As: name})
				cut(false)

				rest.awaitISR(name, 3)
				c.Nodes = all
				if left := slices.Concat(c.dirs(away, orders), c.dirs(away, "old")); len(left) != 1 {
					t.Fatalf("directories: %v", left)
				}
				c.preferLeader(name, away)
				c.Expect(name, 0, 0, 20)
				c.expectCommitted("billing", name, 4)
			})
		})
	}
}

func TestATieredTopicComesBackWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster{Cluster: tiertest.Start(t, 1, tiertest.Props{"ottla.topic.undelete.ms": "120000"})}
		c.admin = c.Admin()
		c.CreateTopic(orders, 1, tiertest.Tiered())
		c.Produce(orders, 0, 0, 100)
		wait.Until(c.T, "the uploads", func() bool { return c.Offset(orders, 0, tiertest.EarliestLocal) > 50 })
		c.remove(orders)
		time.Sleep(100 * time.Second)
		c.powerFailure()
		c.undelete(trash.UndeleteRequest{Name: orders, As: "old"})
		c.Expect("old", 0, 0, 100)
		c.Produce("old", 0, 100, 200)
		wait.Until(c.T, "more uploads", func() bool { return c.Offset("old", 0, tiertest.EarliestLocal) > 150 })
		c.Expect("old", 0, 0, 200)

		c.remove("old")
		const limit = 5 * time.Minute // the objects outlast the undelete period
		isEmpty := func() bool { return len(c.ObjectKeys()) == 0 }
		wait.Within(c.T, limit, "the deletion of the objects", wait.True(isEmpty))
	})
}

func TestLogsComeBackInTheirLogDirs(t *testing.T) {
	const partitions = 70 // more than are closed at once
	run(t, 1, tiertest.Props{"log.dirs": memcluster.DataDir + ",/other"}, func(t *testing.T, c cluster) {
		c.CreateTopic(orders, partitions, tiertest.Props{"flush.messages": "1000000"})
		for _, p := range []int32{0, 1, 2, partitions - 1} {
			c.Produce(orders, p, 0, 3)
		}
		before := c.dirs(c.Nodes[0], orders)
		c.remove(orders)
		c.powerFailure()
		if resp := c.undelete(trash.UndeleteRequest{Name: orders}); len(resp.Warnings) > 0 {
			t.Fatalf("warnings: %q", resp.Warnings)
		}
		for _, p := range []int32{0, 1, 2, partitions - 1} {
			c.Expect(orders, p, 0, 3)
		}
		if after := c.dirs(c.Nodes[0], orders); len(after) == partitions || !slices.Equal(before, after) {
			t.Fatalf("the first log directory had %v, and has %v", before, after)
		}
	})
}
