package released_test

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// state1Properties keep records, offsets and local state from expiring, because the tests open the data
// on the real clock. The task delay puts off retention in the changelogs of windows, which have their own
// retention.ms. A state directory expires with the tombstones of its changelogs.
const state1Properties = `log.retention.ms=-1
log.initial.task.delay.ms=86400000
log.cleaner.enable=false
log.cleaner.delete.retention.ms=3153600000000
offsets.retention.minutes=52560000
`

// shopMain completes shop_program_test.go to a program. Its arguments are those of runShop.
const shopMain = `package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	ctx, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	if err := runShop(ctx, os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}
`

// shopInput returns the input in three parts. The released programs process the first and stop, which
// writes their state directories. They process the second and are killed. The third is left to the tests.
func shopInput(t *testing.T) (first, second, waiting []*kgo.Record) {
	record := func(second int, topic, key string, value any) *kgo.Record {
		text, err := json.Marshal(value)
		check(t, err)
		at := time.Date(2020, time.January, 1, 0, 0, second, 0, time.UTC)
		return &kgo.Record{Topic: topic, Key: []byte(key), Value: text, Timestamp: at}
	}
	lives := func(second int, name, city string) *kgo.Record {
		return record(second, "customers", name, customer{Name: name, City: city})
	}
	orders := func(second int, name string, id int, total int64) *kgo.Record {
		return record(second, "orders", name, order{ID: id, Customer: name, Total: total})
	}
	pays := func(second int, name string, id int) *kgo.Record {
		return record(second, "payments", name, payment{OrderID: id})
	}
	first = []*kgo.Record{
		lives(0, "ann", "Oslo"),
		lives(0, "bob", "Rome"),
		orders(5, "ann", 1, 10),
		orders(10, "bob", 2, 20),
		pays(20, "ann", 1),
		orders(65, "ann", 3, 30),
	}
	second = []*kgo.Record{
		lives(66, "cy", "Oslo"),
		orders(70, "cy", 4, 40),
		orders(80, "ann", 5, 50),
		pays(85, "cy", 4),
	}
	waiting = []*kgo.Record{
		orders(15, "bob", 8, 1), // late only if the stream time has been restored
		lives(86, "bob", "Oslo"),
		orders(90, "bob", 6, 60),
		pays(95, "ann", 3),
		orders(100, "ann", 7, 5),
		pays(110, "ann", 5),
		// These close all earlier windows.
		lives(999, "dee", "Lima"),
		orders(1000, "dee", 9, 2),
		pays(1001, "dee", 9),
	}
	return first, second, waiting
}

// TestRegenerateState1 has the released programs write the data that TestStreamState1Continues and
// TestViews1Continue read:
//
//	go test ./internal/test/released -run TestRegenerateState1 -regenerate
func TestRegenerateState1(t *testing.T) {
	onlyToRegenerate(t)
	shop := buildShop(t, testbed.SourceAt(t, "0.2.0"))
	n := newOldNode(t, testbed.OttlaAt(t, "0.2.0"), state1Properties)
	c := n.start()
	createShop(n, c)
	start := func() (stop func(syscall.Signal)) {
		app := testbed.Start(t, exec.Command(shop, n.addr, filepath.Join(n.dir, "streams")))
		runner := testbed.Start(t, exec.Command(n.exe, runnerArgs(n.addr, filepath.Join(n.dir, "sql"))...))
		return func(signal syscall.Signal) {
			app.End(signal)
			runner.End(signal)
		}
	}
	process := func(input []*kgo.Record, end syscall.Signal) {
		check(t, c.kgo.ProduceSync(c.ctx, input...).FirstErr())
		stop := start()
		wait.For(t, "all input to be processed", c.checkAllProcessed)
		stop(end)
	}

	first, second, waiting := shopInput(t)
	process(first, syscall.SIGTERM)
	local, err := json.Marshal(c.changelogEnds())
	check(t, err)
	writeFile(t, filepath.Join(n.dir, "local.json"), string(local))
	process(second, syscall.SIGKILL)
	processed, err := c.adm.ListEndOffsets(c.ctx, "orders", "payments")
	check(t, err)
	c.deleteRecords(processed.Offsets())
	check(t, c.kgo.ProduceSync(c.ctx, waiting...).FirstErr())
	n.stop(syscall.SIGTERM)

	writeArchive(t, state1Archive, func(archive *tar.Writer) {
		n.addTo(archive, "killed")
		// The released programs must reach the results that the tests expect.
		c := n.start()
		stop := start()
		c.awaitResults(append(shopResults(), viewResults()...), func() { stop(syscall.SIGTERM) })
		n.stop(syscall.SIGTERM)
	})
}

// buildShop builds the application of runShop with the packages of the module in source.
func buildShop(t *testing.T, source string) string {
	dir := filepath.Join(source, "cmd", "shop")
	check(t, os.Mkdir(dir, 0o755))
	program := string(readFile(t, "shop_program_test.go"))
	writeFile(t, filepath.Join(dir, "shop.go"), strings.Replace(program, "package released_test", "package main", 1))
	writeFile(t, filepath.Join(dir, "main.go"), shopMain)
	exe := filepath.Join(t.TempDir(), "shop")
	testbed.Build(t, source, "./cmd/shop", exe)
	return exe
}

// createShop creates the inputs, the outputs of the application, and the views.
func createShop(n *oldNode, c *client) {
	topics := []string{"orders", "payments", "customers"}
	for _, topic := range shopResults() {
		topics = append(topics, topic.name)
	}
	created, err := c.adm.CreateTopics(c.ctx, 1, 1, nil, topics...)
	check(n.t, errors.Join(err, created.Error()))

	statements := []string{"CREATE TABLE addresses (name text PRIMARY KEY, city text) WITH (topic = 'customers')"}
	for _, view := range viewResults() {
		// Without idle = 0, the wall clock would close the windows.
		const create = "CREATE MATERIALIZED VIEW %s WITH (partitions = 2, idle = 0) AS %s"
		statements = append(statements, fmt.Sprintf(create, view.name, view.query))
	}
	for _, statement := range statements {
		testbed.Run(n.t, exec.Command(n.exe, "sql", "-b", n.addr, statement))
	}
}

// checkAllProcessed reports an error unless the application and every view have committed all of their
// input, including that of repartition topics, and no transaction is open.
func (c *client) checkAllProcessed() error {
	ends, err := c.adm.ListEndOffsets(c.ctx)
	if err != nil {
		return err
	}
	groups, err := c.adm.ListGroups(c.ctx)
	if want := 1 + len(viewResults()); err != nil || len(groups) != want {
		return errors.Join(err, fmt.Errorf("there are %d groups, want %d", len(groups), want))
	}
	lags, err := c.adm.Lag(c.ctx, groups.Groups()...)
	if err != nil {
		return err
	}
	for group, described := range lags {
		if described.State != "Stable" {
			return fmt.Errorf("group %s is in state %s", group, described.State)
		}
		for _, p := range described.Lag.Sorted() {
			if p.Lag != 0 || p.End.Offset != ends[p.Topic][p.Partition].Offset {
				return fmt.Errorf("group %s has a lag of %d in %s-%d", group, p.Lag, p.Topic, p.Partition)
			}
		}
	}
	open, err := c.adm.ListTransactions(c.ctx, nil, []string{"Ongoing", "PrepareCommit"})
	if len(open) > 0 {
		return fmt.Errorf("transactions are open: %s", open.TransactionalIDs())
	}
	return err
}

// changelogEnds returns the offset after the last data record of each changelog partition.
func (c *client) changelogEnds() partitionOffsets {
	topics, err := c.adm.ListTopics(c.ctx)
	check(c.t, err)
	ends := partitionOffsets{}
	for _, topic := range topics.Names() {
		if !strings.HasSuffix(topic, "-changelog") {
			continue
		}
		ends[topic] = map[int32]int64{}
		for _, r := range c.committedRecords(topic) {
			ends[topic][r.Partition] = r.Offset + 1
		}
	}
	return ends
}
