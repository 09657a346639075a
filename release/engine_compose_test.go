//go:build linux

package main

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
)

// Docker Compose runs the unchanged file, and the manual's loop recreates the nodes under a producer.
func TestEngineCompose(t *testing.T) {
	p := startPodman(t)
	p.serveDockerAPI(t)
	compose := tool(t, "docker-compose", "docker-compose=5")
	dir, err := filepath.Abs("../deploy/compose")
	check(t, err)
	shell := func(script string) {
		t.Helper()
		const prelude = `cd "$1"; docker() { shift; "$0" "$@"; }; `
		untilExit(t, testbed.Start(t, p.command("sh", "-ec", prelude+script, compose, dir)), func() {
			// Podman leaves the schedule of health checks to systemd. It records each result, for Compose to read.
			waiting, _ := p.podman("ps --quiet --filter health=starting --filter health=unhealthy").Output()
			for _, id := range strings.Fields(string(waiting)) {
				_ = p.podman("healthcheck run", id).Run()
			}
		})
	}
	shell("docker compose up -d --wait; docker compose exec ottla-1 /ottla cluster status")

	ctx, cancel := context.WithTimeout(t.Context(), 3*pollTimeout)
	defer cancel()
	seed := kgo.SeedBrokers("127.0.0.1:19092")
	client := p.client(t, seed, kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	_, err = kadm.NewClient(client).CreateTopic(ctx, 6, -1, nil, "events")
	check(t, err)
	before := strings.Fields(p.must(t, "ps --quiet"))
	finish := produceNumbers(ctx, client, "events")
	shell(codeBlocks(t, "docs/users/deploying.md", "Compose", "sh")[1])
	acknowledged, err := finish()
	check(t, err)
	after := p.must(t, "ps --quiet")
	for _, id := range before {
		if strings.Contains(after, id) {
			t.Errorf("the container %s was not recreated", id)
		}
	}

	shell("docker compose down --timeout 60; docker compose up -d --wait")
	consumeNumbers(ctx, t, p.client(t, seed, kgo.ConsumeTopics("events"), kgo.ConsumerGroup("audit")), acknowledged)
}
