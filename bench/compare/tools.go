package main

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"

	"ottla.dev/ottla/bench/rig"
)

// tool is one of Apache Kafka's performance tools, or kcat. Its results mostly reflect the tool
// itself, a newly started client that shares the cores with the broker.
type tool struct {
	title string // the name of the tool's script
	class string // Java class; if empty, args is a shell command and only broker CPU is measured
	args  string // $broker expands to the address, and $topic to a topic with one partition
	// pattern extracts the values from the tool's last output, in the order of want.
	pattern *regexp.Regexp
	want    []want
}

// brokerCPU is the metric for the broker's CPU time during one run of a tool.
const brokerCPU = "broker CPU, s"

var tools = []tool{
	{
		title: "kafka-producer-perf-test, 1 KB records", class: "ProducerPerformance",
		args: "--topic $topic --num-records 500000 --record-size 1024 --throughput -1 --producer-props " +
			"bootstrap.servers=$broker acks=all",
		pattern: regexp.MustCompile(`records sent, .*\(([\d.]+) MB/sec\), ([\d.]+) ms avg latency.* (\d+) ms 99th`),
		want:    []want{{"MB/s", rig.Kafka, 0, 0}, {"mean, ms", rig.Kafka, 0, 0}, {tail, rig.Kafka, 0, 0}},
	},
	{
		title: "kafka-consumer-perf-test, 1 KB records", class: "ConsumerPerformance",
		args:    "--topic $topic --num-records 400000 --bootstrap-server $broker",
		pattern: regexp.MustCompile(`(?m)^\d{4}-.*, ([\d.]+), [\d.]+$`), // the fetch rate, which excludes the time to join the group
		want:    []want{{"MB/s", rig.Kafka, 0, 0}},
	},
	{
		title: "kafka-e2e-latency, 100 bytes", class: "EndToEndLatency",
		args:    "$broker $topic 10000 all 100",
		pattern: regexp.MustCompile(`(?s)Avg latency: ([\d.]+) ms.*99th = (\d+)`),
		want:    []want{{"mean, ms", rig.Kafka, 0, 0}, {tail, rig.Kafka, 0, 0}},
	},
	{
		title: "kcat (librdkafka), writing 300,000 records of 1 KB",
		args:  "yes $(printf %01024d 0) | head -n 300000 | kcat -P -b $broker -t $topic",
	},
	{title: "kcat (librdkafka), reading them", args: "kcat -C -b $broker -t $topic -o -300000 -c 300000 -q -f ''"},
}

// measureTools runs each tool against both brokers in alternation. The first run warms up and fills
// the topic, and is not counted.
func (b *bench) measureTools(ctx context.Context) error {
	return b.with(
		ctx,
		scenario{name: "tools", partitions: 1},
		[]string{rig.Ottla, rig.Kafka},
		func(sides []*side) error {
			for _, tool := range tools {
				for run := range b.runs + 1 {
					for _, side := range sides {
						before := side.server.CPU()
						figures, err := b.run(ctx, tool, side.server.Addr)
						if err != nil {
							return fmt.Errorf("%s: %s: %w", side.name, tool.title, err)
						}
						if run == 0 {
							continue
						}
						for i, w := range tool.want {
							b.table.add(line{tool.title, w}, side.name, figures[i])
						}
						b.table.add(
							line{tool.title, want{brokerCPU, rig.Kafka, 0, 0}},
							side.name,
							(side.server.CPU() - before).Seconds(),
						)
					}
				}
			}
			return b.page()
		},
	)
}

func (b *bench) run(ctx context.Context, tool tool, addr string) ([]float64, error) {
	line := strings.NewReplacer("$broker", addr, "$topic", topic).Replace(tool.args)
	if tool.class == "" {
		return nil, exec.CommandContext(ctx, "sh", "-c", line).Run()
	}
	args := []string{"-Xmx512m", "-cp", b.tools, "org.apache.kafka.tools." + tool.class}
	args = append(args, strings.Fields(line)...)
	text, err := exec.CommandContext(ctx, "java", args...).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%w\n%s", err, text)
	}
	all := tool.pattern.FindAllStringSubmatch(string(text), -1)
	if all == nil {
		return nil, fmt.Errorf("no results found in the tool's output:\n%s", text)
	}
	var figures []float64
	for _, digits := range all[len(all)-1][1:] {
		f, err := strconv.ParseFloat(digits, 64)
		if err != nil {
			return nil, err
		}
		figures = append(figures, f)
	}
	return figures, nil
}
