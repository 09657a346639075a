package bugreport

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/reportop"
	"ottla.dev/ottla/internal/sys/ptr"
)

// This file collects the files of each node, in a directory such as broker-1.

const maxRequestTime = 15 * time.Minute // franz-go accepts no more

// A node is a broker or a dedicated controller.
type node struct {
	id   int32
	name string
	via  admin.Broker // the node itself, or the broker that passes requests on to a controller
	to   kmsg.Requestor
}

func (n *node) file(name string) string { return strings.ReplaceAll(n.name, " ", "-") + "/" + name }

func (n *node) isBroker() bool { return n.id == n.via.ID }

func (c *collector) nodeTasks() (tasks []task) {
	for _, b := range c.cluster.Brokers {
		n := &node{id: b.ID, name: fmt.Sprint("broker ", b.ID), via: b}
		tasks = append(tasks, task{n.name, func(ctx context.Context) { c.collectBroker(ctx, n) }})
	}
	var ids []int32
	for _, v := range c.cluster.Voters {
		ids = append(ids, v.ID)
	}
	for _, state := range c.cluster.Nodes { // the voters are unknown without an active controller
		ids = append(ids, state.ID)
	}
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		if c.cluster.Broker(id) == nil {
			n := &node{id: id, name: fmt.Sprint("controller ", id)}
			tasks = append(tasks, task{n.name, func(ctx context.Context) { c.collectController(ctx, n) }})
		}
	}
	return tasks
}

func (c *collector) collectBroker(ctx context.Context, n *node) {
	if state := c.cluster.Node(n.id); state.Silent() {
		c.miss(n.name, fmt.Errorf("it does not respond: %w", state.Err))
		return
	}
	err := c.collectNode(ctx, n)
	if errors.Is(err, operation.ErrUnsupported) {
		c.miss(n.name+": version, metrics and profiles", errors.New("the node runs Apache Kafka"))
	} else {
		c.miss(n.name, err)
	}
}

// collectController tries each broker, because a broker of Apache Kafka cannot pass requests on.
func (c *collector) collectController(ctx context.Context, n *node) {
	err := errors.New("no broker responds that could reach it")
	for _, n.via = range c.cluster.Brokers {
		if c.cluster.Node(n.via.ID).Silent() {
			continue
		}
		if err = c.collectNode(ctx, n); !errors.Is(err, operation.ErrUnsupported) {
			break
		}
		err = errors.New("the controller, or every broker, runs Apache Kafka")
	}
	c.miss(n.name, err)
}

// collectNode returns an error if the node reports nothing at all. It uses a connection of its own, because a CPU
// profile holds up the later responses of a connection.
func (c *collector) collectNode(ctx context.Context, n *node) error {
	limit := c.admin.Timeout() + c.CPUTime
	direct, err := c.admin.DirectClient(n.via, kgo.RequestTimeoutOverhead(min(limit, maxRequestTime)))
	if err != nil {
		return err
	}
	defer direct.Close()
	n.to = direct.SeedBrokers()[0]
	read := func(item reportop.Item) (reportop.Response, error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		req := reportop.Request{Node: n.id, Item: item, CPUTime: c.CPUTime}
		return operation.Call[reportop.Response](ctx, n.to, reportop.Operation, req)
	}
	if n.isBroker() {
		c.miss(n.name+": settings", c.describeConfigs(ctx, n))
	}
	version, err := read(reportop.Version)
	if err != nil {
		return err
	}
	c.add(n.file("version.txt"), version.Data)
	if !n.isBroker() {
		resp, err := read(reportop.Settings)
		c.addSettings(n, resp.Settings)
		c.miss(n.name+": settings", err)
	}
	if metrics, err := read(reportop.Metrics); err == nil {
		c.add(n.file("metrics.txt"), redactMetrics(metrics.Data))
	} else {
		c.miss(n.name+": metrics", err)
	}
	profiles := []reportop.Item{reportop.Goroutines, reportop.Heap}
	if c.CPUTime > 0 {
		profiles = append(profiles, reportop.CPU)
	}
	for _, item := range profiles {
		if profile, err := read(item); err == nil {
			c.add(n.file(string(item)+".pprof"), profile.Data)
		} else {
			c.miss(fmt.Sprintf("%s: %s profile", n.name, item), err)
		}
	}
	return nil
}

// describeConfigs reads a broker's settings with Kafka's request, which Apache Kafka serves too.
func (c *collector) describeConfigs(ctx context.Context, n *node) error {
	ctx, cancel := c.admin.Step(ctx)
	defer cancel()
	configs, err := admin.ConfigsOf(ctx, n.to, admin.ConfigQuery{}, admin.BrokerResource(n.id))
	var all []reportop.Setting
	for _, e := range configs.Entries {
		all = append(all, reportop.Setting{
			Name: e.Name, Value: ptr.Deref(e.Value), Source: int8(e.Source), Sensitive: e.IsSensitive,
		})
	}
	c.addSettings(n, all)
	return err
}

// addSettings writes the settings grouped by their source, so that the defaults come last.
func (c *collector) addSettings(n *node, all []reportop.Setting) {
	if len(all) == 0 {
		return
	}
	slices.SortFunc(all, func(a, b reportop.Setting) int {
		return cmp.Or(cmp.Compare(a.Source, b.Source), cmp.Compare(a.Name, b.Name))
	})
	var text bytes.Buffer
	for i, s := range all {
		if i == 0 || s.Source != all[i-1].Source {
			fmt.Fprintf(&text, "# %v\n", kmsg.ConfigSource(s.Source))
		}
		value := redactSetting(s.Name, s.Value, s.Sensitive)
		fmt.Fprintf(&text, "%s=%s\n", s.Name, strings.ReplaceAll(value, "\n", `\n`))
	}
	c.add(n.file("settings.properties"), text.Bytes())
}
