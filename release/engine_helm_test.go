//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"ottla.dev/ottla/internal/test/testbed"
)

// hookValues need the hook that creates the users, and then the hook that applies resources as one of those users.
const hookValues = `
replicas: 4
tls: {enabled: true}
auth: {enabled: true, secret: passwords}
apply:
  resources:
    topics: [{name: events, partitions: 8}]
`

// Helm installs, shrinks, changes and rolls back a secured cluster. Kubernetes' controllers create and replace the
// pods, and run the Jobs of the hooks.
func TestEngineHelm(t *testing.T) {
	k := startKubernetes(t)
	k.createSecret(t, "prod-ottla-tls", k.ca.secret(t, "*."+serviceHost("prod-ottla-nodes")))
	k.createSecret(t, "passwords", files{
		"node":  []byte(awkwardPassword("node")),
		"admin": []byte(awkwardPassword("admin")),
	})
	dir, err := filepath.Abs(chartDir)
	check(t, err)
	k.helm(t, []string{"install", "prod", dir}, hookValues)
	k.expectStarted(t, "0 1 2 3 apply users")

	ctx, cancel := context.WithTimeout(t.Context(), 3*testbed.Timeout)
	defer cancel()
	client := k.client(t, kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	finish := produceNumbers(ctx, client, "events")
	k.helm(t, []string{"upgrade", "prod", dir}, hookValues, "replicas: 3")
	k.expectStarted(t, "apply drain users")
	topics, err := kadm.NewClient(client).ListTopics(ctx, "events")
	check(t, err)
	for i := range int32(8) {
		if replicas := topics["events"].Partitions[i].Replicas; len(replicas) != 3 || slices.Contains(replicas, 3) {
			t.Errorf("after the drain of broker 3, partition %d has the replicas %v", i, replicas)
		}
	}

	k.helm(t, []string{"upgrade", "prod", dir}, hookValues, "replicas: 3\nconfig: {num.partitions: 2}")
	k.expectStarted(t, "0 1 2 apply users")
	k.helm(t, []string{"rollback", "prod"})
	k.expectStarted(t, "0 1 2 apply users")
	acknowledged, err := finish()
	check(t, err)
	consumeNumbers(ctx, t, k.client(t, kgo.ConsumeTopics("events")), acknowledged)
}

// A kubernetes is a real control plane, whose pods a podRunner runs.
type kubernetes struct {
	*podRunner
	ca   authority
	seen map[string]bool // the UIDs of the pods that expectStarted has counted
}

func startKubernetes(t *testing.T) *kubernetes {
	t.Helper()
	engine := startPodman(t)
	api := startAPIServerIn(t, engine.network)
	start := func(name string, flags ...string) {
		args := []string{tool(t, name, "kubernetes-server=1.34"), "--kubeconfig=" + api.kubeconfig}
		args = append(args, "--leader-elect=false", "--secure-port=0")
		testbed.Start(t, engine.command(append(args, flags...)...))
	}
	start("kube-scheduler")
	start("kube-controller-manager",
		"--controllers=*,-node-lifecycle-controller", // it would evict the pods, since no kubelet sends heartbeats
		"--flex-volume-plugin-dir="+t.TempDir(),      // it would create the default one in /usr
	)
	return &kubernetes{podRunner: newPodRunner(t, api, engine), ca: newAuthority(t), seen: map[string]bool{}}
}

func (k *kubernetes) createSecret(t *testing.T, name string, data files) {
	t.Helper()
	text, err := json.Marshal(map[string]any{"metadata": labels{"name": name}, "data": data})
	check(t, err)
	check(t, k.api.request(http.MethodPost, collection("v1", "Secret"), text))
}

// helm runs a command of Helm with its hooks, and the pods meanwhile.
func (k *kubernetes) helm(t *testing.T, args []string, values ...string) {
	t.Helper()
	args = slices.Concat([]string{helmProgram(t)}, args, valuesFlags(t, values...))
	helm := testbed.Start(t, k.engine.command(append(args, "--wait", "--kubeconfig="+k.api.kubeconfig)...))
	untilExit(t, helm, func() { k.sync(t) })
}

// expectStarted checks the ordinals of the nodes, and the names of the Jobs, that have got a pod since the last call.
func (k *kubernetes) expectStarted(t *testing.T, want string) {
	t.Helper()
	var names []string
	for uid, pod := range k.started {
		if !k.seen[uid] {
			names = append(names, strings.Split(pod.name, "-")[2])
		}
		k.seen[uid] = true
	}
	slices.Sort(names)
	got := strings.Join(slices.Compact(names), " ")
	if got != want {
		t.Fatalf("the new pods are %q, want %q", got, want)
	}
	t.Log("new pods:", got)
}

// client returns a client of the administrator.
func (k *kubernetes) client(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		host, port, _ := net.SplitHostPort(addr)
		ip, ok := (*k.addresses.Load())[host]
		if !ok {
			return nil, &net.OpError{Op: "dial", Net: network, Err: fmt.Errorf("%s has no pod", host)}
		}
		conn, err := k.engine.network.dial(ctx, network, net.JoinHostPort(ip, port))
		if err != nil {
			return nil, err
		}
		return tls.Client(conn, &tls.Config{RootCAs: k.ca.pool(), ServerName: host}), nil
	}
	login := scram.Auth{User: "admin", Pass: awkwardPassword("admin")}.AsSha512Mechanism()
	seed := kgo.SeedBrokers("prod-ottla-0." + serviceHost("prod-ottla-nodes") + ":9092")
	return k.engine.client(t, append(opts, seed, kgo.Dialer(dial), kgo.SASL(login))...)
}
