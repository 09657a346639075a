//go:build linux

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// This file takes the place of the kubelet: it runs the chart's pods as processes in sandboxes.

// hostIP and zoneOf describe the Kubernetes node of a pod.
func hostIP(ordinal int32) string { return fmt.Sprint("192.0.2.", 10+ordinal) }
func zoneOf(ordinal int32) string { return fmt.Sprint("zone-", ordinal%3) }

// apply configures a simulated pod of the StatefulSet.
func (c *chart) apply(t *testing.T, pod *container) {
	t.Helper()
	c.configure(t, pod, c.set.Template)
}

// configure gives a simulated pod the user, environment, arguments and volumes of a template.
func (c *chart) configure(t *testing.T, pod *container, template podTemplate) {
	t.Helper()
	security := template.Spec.SecurityContext
	pod.user.Uid = security.RunAsUser
	pod.user.Gid = security.RunAsGroup
	pod.user.Groups = []uint32{security.FSGroup}
	pod.grace = time.Duration(template.Spec.TerminationGracePeriodSeconds) * time.Second

	main := template.Spec.Containers[0]
	pod.env = []string{"OTTLA_CONTAINER=true", "AWS_EC2_METADATA_DISABLED=true"}
	pod.args = slices.Clone(main.Args)
	for _, v := range main.Env {
		value := c.valueOf(t, pod, v)
		pod.env = append(pod.env, v.Name+"="+value)
		for i := range pod.args {
			pod.args[i] = strings.ReplaceAll(pod.args[i], "$("+v.Name+")", value)
		}
	}

	for _, mount := range main.VolumeMounts {
		dir := filepath.Join(pod.root, mount.MountPath)
		i := slices.IndexFunc(template.Spec.Volumes, func(v podVolume) bool { return v.Name == mount.Name })
		switch {
		case mount.Name == c.set.VolumeClaimTemplates[0].Metadata.Name:
			check(t, os.MkdirAll(filepath.Join(dir, "lost+found"), 0o700)) // a new ext4 volume contains this directory
			shareWithGroup(t, dir, security.FSGroup)
		case i < 0:
			t.Fatalf("the pod has no volume %s", mount.Name)
		case template.Spec.Volumes[i].EmptyDir != nil:
			check(t, os.MkdirAll(dir, 0o700))
			shareWithGroup(t, dir, security.FSGroup)
		default:
			project(t, dir, c.contentOf(t, template.Spec.Volumes[i]))
		}
	}
}

func (c *chart) valueOf(t *testing.T, pod *container, v envVar) string {
	t.Helper()
	if ref := v.ValueFrom.SecretKeyRef; ref.Name != "" {
		return string(c.secret(t, ref.Name, ref.Key))
	}
	value, ok := map[string]string{
		"":              v.Value,
		"metadata.name": fmt.Sprint(c.name, "-", pod.id),
		"status.hostIP": hostIP(pod.id),
		"metadata.labels['topology.kubernetes.io/zone']": zoneOf(pod.id),
	}[v.ValueFrom.FieldRef.FieldPath]
	if !ok {
		t.Fatalf("unexpected source of a variable: %+v", v)
	}
	return value
}

func (c *chart) secret(t *testing.T, name, key string) []byte {
	t.Helper()
	value, ok := c.secrets[name][key]
	if !ok {
		t.Fatalf("there is no Secret %s with the key %s", name, key)
	}
	return value
}

// contentOf returns the files of a volume with a ConfigMap or a Secret.
func (c *chart) contentOf(t *testing.T, volume podVolume) files {
	t.Helper()
	content := files{}
	for name, text := range c.configMaps[volume.ConfigMap.Name] {
		content[name] = []byte(text)
	}
	for _, item := range volume.Secret.Items {
		content[item.Path] = c.secret(t, volume.Secret.SecretName, item.Key)
	}
	if len(content) == 0 {
		content = c.secrets[volume.Secret.SecretName]
	}
	if len(content) == 0 {
		t.Fatalf("the source of the volume does not exist: %+v", volume)
	}
	return content
}

func shareWithGroup(t *testing.T, dir string, group uint32) {
	t.Helper()
	check(t, os.Chown(dir, 0, int(group)))
	check(t, os.Chmod(dir, 0o775|os.ModeSetgid))
}

// project writes or updates a volume as the kubelet does. Each file is a link through the link ..data,
// which is replaced atomically.
func project(t *testing.T, dir string, content files) {
	t.Helper()
	check(t, os.MkdirAll(dir, 0o755))
	version, err := os.MkdirTemp(dir, "..version")
	check(t, err)
	check(t, os.Chmod(version, 0o755))
	check(t, content.write(version))
	check(t, os.Symlink(filepath.Base(version), filepath.Join(dir, "..data_tmp")))
	check(t, os.Rename(filepath.Join(dir, "..data_tmp"), filepath.Join(dir, "..data")))
	for name := range content {
		if err := os.Symlink(filepath.Join("..data", name), filepath.Join(dir, name)); !os.IsExist(err) {
			check(t, err)
		}
	}
}

// startPod creates a pod and waits for its startup probe.
func (c *chart) startPod(t *testing.T, e *engine, ordinal int) *container {
	t.Helper()
	pod := e.create(t, ordinal)
	pod.id = int32(ordinal)
	c.apply(t, pod)
	pod.run(t)
	pod.process.Await(t, "the startup probe", func() error { return c.probe(e, pod, c.container().StartupProbe) })
	return pod
}

// startPods starts all pods, and waits until they are ready.
func (c *chart) startPods(t *testing.T, e *engine) (pods []*container) {
	t.Helper()
	for i := range c.set.Replicas {
		pods = append(pods, c.startPod(t, e, i))
	}
	c.awaitReady(t, e, pods...)
	return pods
}

// update performs a rolling update of the pods to this chart's template.
func (c *chart) update(t *testing.T, e *engine, pods []*container) {
	t.Helper()
	for _, pod := range slices.Backward(pods) {
		stopCleanly(t, pod.process, pod.grace)
		c.apply(t, pod)
		pod.run(t)
		c.awaitReady(t, e, pod)
	}
}

// runJob runs the command of one of the chart's Jobs in a container, and returns its output.
func (c *chart) runJob(t *testing.T, runner *container, name string) (string, error) {
	t.Helper()
	template, ok := c.jobs[c.name+"-"+name]
	if !ok {
		t.Fatalf("the chart has no job %s", name)
	}
	for _, dir := range []string{"etc/ottla", "run", "secrets", "resources"} { // the volumes of the previous job
		check(t, os.RemoveAll(filepath.Join(runner.root, dir)))
	}
	c.configure(t, runner, template)
	return runner.exec("", append([]string{"/ottla"}, runner.args...)...)
}

func (c *chart) probe(e *engine, pod *container, p probe) error {
	return httpGet(e.bridge, fmt.Sprintf("http://%s:%d%s", pod.ip, c.port(p.HTTPGet.Port), p.HTTPGet.Path))
}

func (c *chart) awaitReady(t *testing.T, e *engine, pods ...*container) {
	t.Helper()
	for _, pod := range pods {
		pod.process.Await(t, "the readiness probe", func() error {
			return c.probe(e, pod, c.container().ReadinessProbe)
		})
	}
}
