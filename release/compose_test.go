//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"
)

// composeProject holds the fields that the test uses from the output of `docker compose config`.
type composeProject struct {
	Configs  map[string]struct{ File string }
	Services map[string]struct {
		Command         []string
		Environment     map[string]string
		Configs         []struct{ Source, Target string }
		Volumes         []struct{ Source, Target string }
		Healthcheck     struct{ Test []string }
		StopGracePeriod string `json:"stop_grace_period"`
		Ports           []struct {
			HostIP    string `json:"host_ip"`
			Published string
			Target    int
		}
	}
}

// The services of the compose file form a cluster that a client on the host can use, also during
// the rolling restart that docs/users/deploying.md describes.
func TestCompose(t *testing.T) {
	slowReleaseTest(t)
	var project composeProject
	config := mustRun(t, "../deploy/compose", nil, tool(t, "docker-compose", "docker-compose=5"), "config", "--format",
		"json")
	check(t, json.Unmarshal([]byte(config), &project))
	names := slices.Sorted(maps.Keys(project.Services))
	e := newEngine(t, names)
	var containers []*container
	volumes := map[string]bool{}
	for i, name := range names {
		service := project.Services[name]
		c := e.create(t, i)
		id, err := strconv.Atoi(service.Environment["OTTLA_NODE"])
		check(t, err)
		c.id = int32(id)
		c.args = service.Command
		c.grace, err = time.ParseDuration(service.StopGracePeriod)
		check(t, err)
		for key, value := range service.Environment {
			c.env = append(c.env, key+"="+value)
		}
		for _, config := range service.Configs {
			check(t, files{config.Target: []byte(readFile(t, project.Configs[config.Source].File))}.write(c.root))
		}
		// The image runs as root. To simulate the compose file's read_only setting, the test runs
		// it as a user that can write only to the volume.
		c.user.Uid = 1000
		for _, volume := range service.Volumes {
			volumes[volume.Source] = true
			check(t, os.Mkdir(filepath.Join(c.root, volume.Target), 0o755))
			check(t, os.Chown(filepath.Join(c.root, volume.Target), 1000, 0))
		}
		for _, port := range service.Ports {
			e.published[net.JoinHostPort(port.HostIP, port.Published)] = fmt.Sprint(c.ip, ":", port.Target)
		}
		c.run(t)
		containers = append(containers, c)
	}
	if len(volumes) != 3 || len(e.published) != 3 {
		t.Fatalf("want a volume and a published port for each of three services: %v, %v", volumes, e.published)
	}
	for i, c := range containers {
		healthcheck := project.Services[names[i]].Healthcheck.Test
		if healthcheck[0] != "CMD" || healthcheck[1] != "wget" {
			t.Fatalf("the health check %q is not a call of wget", healthcheck)
		}
		// The test's containers lack the image's wget, so the test sends its request.
		url := healthcheck[len(healthcheck)-1]
		c.process.Await(t, "the health check", func() error { return httpGet(c.net, url) })
	}
	rollout{
		engine: e,
		seeds:  slices.Sorted(maps.Keys(e.published)),
		order:  containers,
		gate: func(_, next *container) error {
			_, err := next.exec("", "/ottla", "cluster", "restart-check", fmt.Sprint(next.id))
			return err
		},
	}.run(t)
}
