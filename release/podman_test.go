//go:build linux

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	engineSocket = "unix:///run/engine.sock"
	// nameServer is on the engine's loopback interface. Only the test with Kubernetes listens there.
	nameServer = "10.96.0.10"
	systemPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
)

// The engine's cgroup has no controllers, so containers get no limits. Podman's default ulimits can exceed the hard
// limits of a test that itself runs in a container.
const containersConf = `[containers]
default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
pids_limit = 0
log_driver = "k8s-file"
apparmor_profile = "unconfined"
[network]
network_backend = "netavark"
network_config_dir = "/var/lib/networks"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
`

const storageConf = `[storage]
driver = "overlay"
graphroot = "/var/lib/storage"
runroot = "/run/storage"
`

// A podman is a real container engine that belongs to one test, with the image of this tree as "ottla". An engine adds
// bridges, firewall rules, mounts and cgroups, so this one gets its own namespaces and cgroup, and all of that ends
// with the test. Its network has no route to the outside, and so none to a registry.
type podman struct {
	dir     string
	network *netns // what containers see as the host's network
	cgroup  *os.File
	holder  *process.Process // keeps the other namespaces alive
}

func startPodman(t *testing.T) *podman {
	t.Helper()
	testbed.Require(t)
	need(t, "podman", "runc", "catatonit", "iptables", "ip", "apt-get")
	testbed.Reads(t, "../deploy", "testdata")
	p := &podman{dir: t.TempDir(), network: newNetns(t), cgroup: newCgroup(t)}
	p.network.ip(t, "addr add "+nameServer+"/32 dev lo")
	check(t, files{
		"containers.conf": []byte(containersConf),
		"storage.conf":    []byte(storageConf),
		"resolv.conf":     []byte("nameserver " + nameServer + "\n"),
	}.write(p.dir))
	cmd := p.inCgroup("unshare", "--mount", "--uts", "--ipc", "--cgroup", "--pid", "--fork", "--kill-child",
		"--mount-proc", "--propagation=private", "sh", "testdata/engine/init", p.dir)
	p.holder = testbed.StartWith(t, cmd, func() error { return p.network.do(cmd.Start) })
	p.holder.Await(t, "the namespaces", func() error { return unix.Access(filepath.Join(p.dir, "ready"), unix.F_OK) })

	const script = "testdata/engine/base"
	base := testbed.Cached(t, "base-image-"+testbed.Reads(t, script), func(dir string) {
		mustRun(t, ".", nil, "sh", script, dir)
	})
	p.must(t, "import --change", "ENV PATH="+systemPath, filepath.Join(base, "base.tar"), "docker.io/library/alpine:3")
	p.build(t, "ottla", "..", testbed.Ottla(t))
	return p
}

// newCgroup returns a cgroup below the test's own, in the hierarchy of cgroups v2.
func newCgroup(t *testing.T) *os.File {
	t.Helper()
	hierarchy := "/sys/fs/cgroup"
	if unix.Access(hierarchy+"/cgroup.controllers", unix.F_OK) != nil {
		hierarchy += "/unified" // the machine also has cgroups v1
	}
	_, own, _ := strings.Cut("\n"+readFile(t, "/proc/self/cgroup"), "\n0::")
	top, err := os.MkdirTemp(filepath.Join(hierarchy, strings.TrimSpace(own)), "ottla-test-")
	if err != nil {
		t.Log(err)
		suite.Missing(t, "a writable hierarchy of cgroups v2", suite.AsRoot)
	}
	t.Cleanup(func() { wait.For(t, "the end of the engine's processes", func() error { return removeCgroup(top) }) })
	// A new cgroup passes no controllers on, so its child is the same on every machine.
	dir := filepath.Join(top, "engine")
	check(t, os.Mkdir(dir, 0o755))
	cgroup, err := os.Open(dir)
	check(t, err)
	t.Cleanup(func() { cgroup.Close() })
	return cgroup
}

func removeCgroup(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, child := range slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return !e.IsDir() }) {
		err = errors.Join(err, removeCgroup(filepath.Join(dir, child.Name())))
	}
	return errors.Join(err, os.Remove(dir))
}

// inCgroup returns a command in the engine's cgroup. It inherits no variable that could name another engine or a proxy.
func (p *podman) inCgroup(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(p.cgroup.Fd())}
	cmd.Env = []string{
		"PATH=" + systemPath,
		"HOME=" + p.dir,
		"DOCKER_HOST=" + engineSocket,
		"CONTAINERS_CONF=" + filepath.Join(p.dir, "containers.conf"),
		"CONTAINERS_STORAGE_CONF=" + filepath.Join(p.dir, "storage.conf"),
	}
	return cmd
}

// command returns a command on the engine's host. Its working directory is /.
func (p *podman) command(args ...string) *exec.Cmd {
	pid := fmt.Sprint(p.holder.PID())
	enter := []string{"--target", pid, "--net", "--mount", "--uts", "--ipc", "--cgroup"}
	enter = append(enter, "--pid=/proc/"+pid+"/ns/pid_for_children")
	return p.inCgroup("nsenter", append(enter, args...)...)
}

// podman returns a command of Podman with the words of line, followed by args as they are.
func (p *podman) podman(line string, args ...string) *exec.Cmd {
	return p.command(slices.Concat([]string{"podman"}, strings.Fields(line), args)...)
}

func (p *podman) must(t *testing.T, line string, args ...string) string {
	t.Helper()
	return testbed.Run(t, p.podman(line, args...))
}

// build builds the last stage of a source tree's Dockerfile. binary takes the place of the stage that compiles.
func (p *podman) build(t *testing.T, name, source, binary string) {
	t.Helper()
	dockerfile := readFile(t, source, "Dockerfile")
	stage := dockerfile[strings.LastIndex(dockerfile, "\nFROM "):]
	content := files{"Dockerfile": []byte(strings.Replace(stage, "--from=build /ottla", "ottla", 1))}
	check(t, content.read(source, "deploy/image"))
	dir := t.TempDir()
	check(t, content.write(dir))
	mustRun(t, ".", nil, "cp", binary, filepath.Join(dir, "ottla"))
	p.must(t, "build --pull=never --network=none --layers=false --format=docker --tag docker.io/library/"+name, dir)
}

// serveDockerAPI serves the API that Compose and Testcontainers use.
func (p *podman) serveDockerAPI(t *testing.T) {
	t.Helper()
	service := testbed.Start(t, p.podman("system service --time=0 "+engineSocket))
	service.Await(t, "the engine's API", func() error { return p.podman("--url " + engineSocket + " version").Run() })
}

// untilExit repeats work until a process has exited, and requires the exit code 0.
func untilExit(t *testing.T, p *process.Process, work func()) {
	t.Helper()
	check(t, wait.Every(t.Context(), tickInterval, testbed.Timeout, wait.True(func() bool {
		work()
		return !p.Running()
	})))
	check(t, p.Wait())
}

// tickInterval is how often a test does the periodic work of systemd or the kubelet.
const tickInterval = time.Second
