//go:build linux

package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
)

// A podRunner takes the place of the kubelet, the volume provisioner and cluster DNS. It runs the pods that the real
// scheduler has bound as containers, and reports their states, on which the real controllers then act. No test may
// start the real kubelet, because that changes kernel settings of the whole machine.
type podRunner struct {
	api     *apiServer
	engine  *podman
	started map[string]*startedPod // by UID
	// addresses has the IP address of each pod's DNS name, for the clients of the test.
	addresses atomic.Pointer[map[string]string]
}

type startedPod struct {
	name, ip  string
	container *process.Process
	reported  string // the status that the API server has
	stopping  bool
}

// A boundPod has the fields of a Pod that a podRunner reads.
type boundPod struct {
	podTemplate
	Metadata struct{ Name, UID, DeletionTimestamp string }
}

func newPodRunner(t *testing.T, api *apiServer, engine *podman) *podRunner {
	t.Helper()
	r := &podRunner{api: api, engine: engine, started: map[string]*startedPod{}}
	engine.must(t, "network create --disable-dns --subnet 10.244.0.0/16 pods")
	check(t, os.Mkdir(r.path("hosts"), 0o755))
	testbed.Start(t, engine.command(testbed.Program(t, "dnsmasq"), "--no-daemon", "--conf-file=/dev/null",
		"--no-resolv", "--no-hosts", "--local=/#/", "--hostsdir="+r.path("hosts"),
		"--listen-address="+nameServer, "--bind-interfaces"))
	for i := range 3 {
		name := fmt.Sprint("machine-", i)
		check(t, api.request(http.MethodPost, "/api/v1/nodes", fmt.Appendf(nil, `{
			"metadata": {"name": %[1]q, "labels": {"kubernetes.io/hostname": %[1]q}},
			"status": {"capacity": {"cpu": "8", "memory": "32Gi", "ephemeral-storage": "100Gi", "pods": "20"},
				"conditions": [{"type": "Ready", "status": "True"}]}}`, name)))
		check(t, api.request(http.MethodPatch, "/api/v1/nodes/"+name, []byte(`{"spec": {"taints": null}}`)))
	}
	return r
}

func (r *podRunner) path(elem ...string) string {
	return filepath.Join(r.engine.dir, filepath.Join(elem...))
}

// sync does one round of work.
func (r *podRunner) sync(t *testing.T) {
	t.Helper()
	r.provision(t)
	for _, pod := range list[boundPod](t, r.api, collection("v1", "Pod")+"?fieldSelector=spec.nodeName!=") {
		r.syncPod(t, pod)
	}
	r.publishNames(t)
}

// provision creates a volume for each new claim.
func (r *podRunner) provision(t *testing.T) {
	t.Helper()
	for _, claim := range list[kubeObject](t, r.api, collection("v1", "PersistentVolumeClaim")) {
		dir := r.path(claim.Metadata.Name)
		if os.IsExist(os.Mkdir(dir, 0o755)) {
			continue
		}
		check(t, r.api.request(http.MethodPost, "/api/v1/persistentvolumes", fmt.Appendf(nil, `{
			"metadata": {"name": %[1]q},
			"spec": {"capacity": {"storage": "1Ti"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": %[2]q},
				"claimRef": {"namespace": %[3]q, "name": %[1]q}}}`, claim.Metadata.Name, dir, namespace)))
	}
}

func (r *podRunner) syncPod(t *testing.T, pod boundPod) {
	t.Helper()
	uid := pod.Metadata.UID
	path := collection("v1", "Pod") + "/" + pod.Metadata.Name
	s := r.started[uid]
	switch {
	case pod.Metadata.DeletionTimestamp == "":
		if s == nil {
			s = r.start(t, pod)
			r.started[uid] = s
		}
		if status := r.status(t, pod, s); status != s.reported {
			check(t, r.api.request(http.MethodPatch, path+"/status", []byte(status)))
			s.reported = status
		}
	case s == nil || !s.container.Running():
		if s != nil && s.stopping {
			check(t, s.container.Wait()) // it was not killed at the end of its grace period
		}
		// This fails if the garbage collector has removed the pod of a Job first.
		_ = r.api.request(http.MethodDelete, path,
			fmt.Appendf(nil, `{"gracePeriodSeconds": 0, "preconditions": {"uid": %q}}`, uid))
	case !s.stopping:
		s.stopping = true
		testbed.Start(t, r.engine.podman("stop --time", fmt.Sprint(pod.Spec.TerminationGracePeriodSeconds), uid))
	}
}

// start runs a pod with a new address, and with the restrictions of the chart's default securityContext.
func (r *podRunner) start(t *testing.T, pod boundPod) *startedPod {
	t.Helper()
	s := &startedPod{name: pod.Metadata.Name, ip: fmt.Sprint("10.244.0.", 10+len(r.started))}
	main := pod.Spec.Containers[0]
	user := pod.Spec.SecurityContext
	flags := []string{
		"--name=" + pod.Metadata.UID, "--hostname=" + s.name, "--ip=" + s.ip,
		fmt.Sprint("--user=", user.RunAsUser, ":", user.RunAsGroup), fmt.Sprint("--group-add=", user.FSGroup),
	}
	for _, v := range main.Env {
		if v.ValueFrom.FieldRef.FieldPath == "metadata.name" {
			v.Value = s.name
		}
		flags = append(flags, "--env="+v.Name+"="+v.Value)
		for i, arg := range main.Args {
			main.Args[i] = strings.ReplaceAll(arg, "$("+v.Name+")", v.Value)
		}
	}
	volumes := r.volumes(t, pod)
	for _, mount := range main.VolumeMounts {
		flags = append(flags, "--volume="+volumes[mount.Name]+":"+mount.MountPath)
	}
	const run = "run --pull=never --network=pods --image-volume=ignore --env=AWS_EC2_METADATA_DISABLED=true " +
		"--dns-search=" + namespace + ".svc.cluster.local --dns-option=ndots:5 --dns=" + nameServer + hardened
	s.container = testbed.Start(t, r.engine.podman(run, slices.Concat(flags, []string{main.Image}, main.Args)...))
	return s
}

// volumes prepares the volumes of a pod, and returns their directories by name.
func (r *podRunner) volumes(t *testing.T, pod boundPod) map[string]string {
	t.Helper()
	stored := chart{configMaps: map[string]map[string]string{}, secrets: map[string]files{}}
	for _, o := range list[kubeObject](t, r.api, collection("v1", "ConfigMap")) {
		stored.configMaps[o.Metadata.Name] = o.Data
	}
	type secret struct {
		Metadata objectMeta
		Data     files
	}
	for _, o := range list[secret](t, r.api, collection("v1", "Secret")) {
		stored.secrets[o.Metadata.Name] = o.Data
	}
	dirs := map[string]string{}
	for _, v := range pod.Spec.Volumes {
		dir := r.path(pod.Metadata.UID, v.Name)
		switch claim := v.PersistentVolumeClaim.ClaimName; {
		case claim != "":
			dir = r.path(claim)
			shareWithGroup(t, dir, pod.Spec.SecurityContext.FSGroup)
		case v.EmptyDir != nil:
			check(t, os.MkdirAll(dir, 0o755))
			shareWithGroup(t, dir, pod.Spec.SecurityContext.FSGroup)
		default:
			project(t, dir, stored.contentOf(t, v))
		}
		dirs[v.Name] = dir
	}
	return dirs
}

// status runs a pod's readiness probe, and returns the patch for its status.
func (r *podRunner) status(t *testing.T, pod boundPod, s *startedPod) string {
	t.Helper()
	phase := "Running"
	ready := "False"
	main := pod.Spec.Containers[0]
	probe := main.ReadinessProbe.HTTPGet
	switch {
	case s.container.Running():
		url := fmt.Sprint("http://", s.ip, ":", main.port(probe.Port), probe.Path)
		if probe.Path == "" || httpGet(r.engine.network, url) == nil {
			ready = "True"
		}
	case pod.Spec.RestartPolicy != "Never":
		t.Fatalf("the pod %s has exited: %v", s.name, s.container.Wait())
	case s.container.Wait() == nil:
		phase = "Succeeded"
	default:
		t.Logf("the pod %s has failed:\n%s", s.name, s.container.Tail())
		phase = "Failed"
	}
	return fmt.Sprintf(`{"status": {"phase": %q, "podIP": %[2]q, "podIPs": [{"ip": %[2]q}],
		"conditions": [{"type": "Ready", "status": %q, "lastTransitionTime": %q}]}}`,
		phase, s.ip, ready, s.container.Started.Format(time.RFC3339))
}

// publishNames gives dnsmasq the ready endpoints. Without kube-proxy, the name of a Service leads straight to its pods.
func (r *podRunner) publishNames(t *testing.T) {
	t.Helper()
	type endpointSlice struct {
		Metadata  objectMeta
		Endpoints []struct {
			Addresses  []string
			Hostname   string
			Conditions struct{ Ready bool }
		}
	}
	var hosts []byte
	addresses := map[string]string{}
	for _, slice := range list[endpointSlice](t, r.api, collection("discovery.k8s.io/v1", "EndpointSlice")) {
		service := serviceHost(slice.Metadata.Labels["kubernetes.io/service-name"])
		for _, e := range slice.Endpoints {
			if !e.Conditions.Ready {
				continue
			}
			hosts = fmt.Appendln(hosts, e.Addresses[0], service)
			if e.Hostname != "" {
				hosts = fmt.Appendln(hosts, e.Addresses[0], e.Hostname+"."+service)
				addresses[e.Hostname+"."+service] = e.Addresses[0]
			}
		}
	}
	r.addresses.Store(&addresses)
	check(t, os.WriteFile(r.path("hosts.new"), hosts, 0o644))
	check(t, os.Rename(r.path("hosts.new"), r.path("hosts", "pods")))
}
