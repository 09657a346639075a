package worker

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/kafka/connecttopic"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/worker/move"
	"ottla.dev/ottla/internal/worker/remote"
	"ottla.dev/ottla/internal/worker/spec"
	"ottla.dev/ottla/internal/worker/store"
)

// `ottla connect move` moves a connector between Ottla's workers and the Java cluster, a Kafka Connect cluster. Package
// move has the order of the steps, and this file implements each step for both sides: ottlaRuntime writes to the config
// topic, and javaRuntime sends REST requests. Before either changes the connector, it checks that no other request has
// taken over the move.

// javaStopInterval is how often a move checks whether a connector on the Java cluster has stopped.
const javaStopInterval = 200 * time.Millisecond

// moveRuntime is the origin or the destination of a move.
type moveRuntime interface {
	move.Runtime
	describe(context.Context) (origin, error)
	// admit returns an error unless the runtime can take the connector with this config.
	admit(ctx context.Context, config map[string]string) error
}

// origin is a connector before its move.
type origin struct {
	config map[string]string
	kind   string
	target string // the target state; empty if it is unknown
}

// ottlaRuntime is this group of workers.
type ottlaRuntime struct{ *mover }

func (e ottlaRuntime) describe(context.Context) (origin, error) {
	return origin{config: e.local.Config, kind: e.kind(e.local.Config), target: e.local.Target}, nil
}

func (e ottlaRuntime) admit(ctx context.Context, config map[string]string) error {
	if reason := e.needsJava(config); reason != "" {
		return reject(http.StatusBadRequest, "%s; use --config to move the connector with a config that Ottla can run",
			reason)
	}
	// The signature is not needed, because a worker with a Java cluster does not run connectors as their owners.
	_, err := e.accept(ctx, e.name, config)
	return err
}

func (e ottlaRuntime) Stop(ctx context.Context) error {
	if err := e.SetTarget(ctx, store.Stopped); err != nil {
		return err
	}
	return e.awaitStopped(ctx, e.name)
}

func (e ottlaRuntime) Create(ctx context.Context, config map[string]string) error {
	return e.write(ctx, func(b *store.Batch) error {
		// The target state comes first, so that no worker sees the config alone and starts the connector.
		b.PutTarget(e.name, store.Stopped)
		b.PutConfig(e.name, e.storedConfig(store.Connector{}, config, ""))
		return nil
	})
}

func (e ottlaRuntime) Delete(ctx context.Context) error {
	return e.write(ctx, func(b *store.Batch) error {
		if c, exists := e.configs.Get(e.name); exists {
			b.Delete(c)
		}
		return nil
	})
}

func (e ottlaRuntime) SetTarget(ctx context.Context, target string) error {
	return e.write(ctx, func(b *store.Batch) error {
		if c, _ := e.configs.Get(e.name); c.Target != target {
			b.PutTarget(e.name, target)
		}
		return nil
	})
}

// withOffsets calls f with the connector and its prepared config. The config need not be valid, or even
// have a built-in class: a group that has taken over the topics of Java workers has such connectors.
func (e ottlaRuntime) withOffsets(f func(store.Connector, *prepared) error) error {
	c, _ := e.configs.Get(e.name)
	class, err := spec.FindConnector(e.cfg.Plugins.Connectors, c.Config["connector.class"])
	// A placeholder makes the unknown class count as a sink, whose offsets are in a consumer group.
	if err != nil && connecttopic.IsSink(c.Config) {
		class.Sink = func(context.Context, connect.Env, connect.SinkTask) (connect.Sink, error) { return nil, err }
	}
	p := e.prepareAs(class, c.Config)
	return p.protect(func() error { return f(c, p) })
}

func (e ottlaRuntime) Offsets(ctx context.Context) (offsets []store.Offset, _ error) {
	err := e.withOffsets(func(_ store.Connector, p *prepared) (err error) {
		offsets, err = e.readOffsets(ctx, p)
		return err
	})
	return offsets, err
}

func (e ottlaRuntime) Alter(ctx context.Context, changes []store.Offset) error {
	return e.withOffsets(func(c store.Connector, p *prepared) error { return e.alter(ctx, c, p, changes) })
}

// javaRuntime is the Java cluster.
type javaRuntime struct{ *mover }

// do sends a request for a resource of the connector.
func (e javaRuntime) do(ctx context.Context, method, resource string, body, result any) error {
	s, err := e.session(ctx)
	if err != nil {
		return err
	}
	// The config is needed to remove its secrets from an error.
	info, err := s.Info(ctx, e.name)
	if err == nil && method != http.MethodGet {
		err = e.confirm(ctx)
	}
	if err == nil {
		_, err = s.Do(ctx, method, remote.ConnectorPath(e.name, resource), body, result)
	}
	return s.RedactError(ctx, info.Config, err)
}

// session opens a session with a Java worker. It retries after a timeout, because the move itself causes rebalances,
// which delay a worker's health check.
func (e javaRuntime) session(ctx context.Context) (*remote.Session, error) {
	if e.java.cluster == nil {
		return nil, e.java.ready()
	}
	for {
		s, err := e.java.cluster.Open(ctx)
		var outage remote.Unavailable
		if !errors.As(err, &outage) || !outage.TimedOut || ctx.Err() != nil {
			return s, err
		}
	}
}

// checkJavaCluster returns an error unless the Java cluster can take part in a move.
func (w *Worker) checkJavaCluster(ctx context.Context) error {
	var root struct {
		Version   string
		ClusterID string `json:"kafka_cluster_id"`
	}
	err := w.java.read(ctx, func(ctx context.Context, s *remote.Session) error { return s.Get(ctx, "/", &root) })
	switch {
	case err != nil:
		return err
	case root.ClusterID != w.clusterID:
		return reject(http.StatusConflict, "the Java cluster uses the Kafka cluster %s and this worker uses %s, "+
			"so a moved connector would use other topics", root.ClusterID, w.clusterID)
	case !createsStopped(root.Version):
		return reject(http.StatusConflict, "a move needs Kafka Connect 3.7 or later, but the Java cluster has %.50s",
			root.Version)
	}
	return nil
}

// createsStopped reports whether a version of Kafka Connect can create a stopped connector (KIP-980).
func createsStopped(version string) bool {
	const confluentLead = 4 // Confluent Platform 7.7 has Kafka 3.7
	var major, minor int
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &minor); err != nil {
		return false
	}
	if strings.HasSuffix(version, "-ccs") || strings.HasSuffix(version, "-ce") {
		major -= confluentLead
	}
	return major > 3 || major == 3 && minor >= 7
}

// observe returns the connector and its status.
func (e javaRuntime) observe(ctx context.Context) (c remote.Connector, _ error) {
	s, err := e.session(ctx)
	if err == nil {
		c.Info, err = s.Info(ctx, e.name)
	}
	if err == nil {
		c.Status, err = s.Status(ctx, c.Info)
	}
	return c, err
}

// describe derives the target state from the status, because Java's REST interface does not report it. A failed
// connector hides whether it was paused or stopped, so a move starts it unless one of its tasks is paused.
func (e javaRuntime) describe(ctx context.Context) (origin, error) {
	c, err := e.observe(ctx)
	o := origin{config: c.Info.Config, kind: c.Info.Type}
	paused := slices.ContainsFunc(c.Status.Tasks, func(t TaskStatus) bool { return t.State.State == store.Paused })
	switch state := c.Status.Connector.State; {
	case state == store.Paused, state == store.Stopped:
		o.target = state
	case state == connectstatus.Failed && paused:
		o.target = store.Paused
	case state == connectstatus.Failed, state == store.Running:
		o.target = store.Started
	}
	return o, err
}

func (e javaRuntime) admit(ctx context.Context, config map[string]string) error {
	if err := checkJavaName(e.name, config); err != nil {
		return err
	}
	s, err := e.session(ctx)
	if err != nil {
		return err
	}
	// If an interrupted move is being repeated, an existing connector is that move's copy.
	if _, err := s.Info(ctx, e.name); err == nil && !e.record.Moving() {
		return reject(http.StatusConflict, "the Java cluster has another connector named %s; delete it there first",
			e.name)
	} else if err != nil && !remote.IsNotFound(err) {
		return err
	}
	v, err := s.Validate(ctx, config["connector.class"], config)
	if err == nil && v.ErrorCount > 0 {
		return reject(http.StatusBadRequest, "the Java cluster rejects the config:\n%v", connect.Errors(v.Problems()))
	}
	return err
}

// Stop stops the connector and waits until the statuses of its tasks are deleted. The Java leader deletes them after
// the rebalance in which the tasks have stopped.
func (e javaRuntime) Stop(ctx context.Context) error {
	if err := e.SetTarget(ctx, store.Stopped); err != nil {
		return err
	}
	for range retry.Every(javaStopInterval).Loop(ctx) {
		c, err := e.observe(ctx)
		state := c.Status.Connector.State
		// A failed connector keeps the state FAILED when it is stopped.
		idle := state == store.Stopped || state == connectstatus.Failed
		if err != nil || idle && len(c.Info.Tasks) == 0 && len(c.Status.Tasks) == 0 {
			return err
		}
	}
	return fmt.Errorf("timeout waiting for the tasks of connector %s to stop on the Java cluster", e.name)
}

func (e javaRuntime) Create(ctx context.Context, config map[string]string) error {
	s, err := e.session(ctx)
	if err == nil {
		err = e.confirm(ctx)
	}
	if err != nil {
		return err
	}
	_, err = s.Do(ctx, http.MethodPost, "/connectors", creation(e.name, config, store.Stopped), nil)
	return s.RedactError(ctx, config, err)
}

// Delete deletes the connector if it exists. It does nothing if no Java cluster is configured, so that a move can still
// be ended after that cluster has been retired.
func (e javaRuntime) Delete(ctx context.Context) error {
	if e.java.cluster == nil {
		return nil
	}
	if err := e.do(ctx, http.MethodDelete, "", nil, nil); !remote.IsNotFound(err) {
		return err
	}
	return nil
}

// SetTarget does nothing if the connector was deleted directly on the Java cluster. The move could
// otherwise never be ended.
func (e javaRuntime) SetTarget(ctx context.Context, target string) error {
	resource := map[string]string{store.Started: "/resume", store.Paused: "/pause", store.Stopped: "/stop"}[target]
	if err := e.do(ctx, http.MethodPut, resource, nil, nil); !remote.IsNotFound(err) {
		return err
	}
	return nil
}

func (e javaRuntime) Offsets(ctx context.Context) ([]store.Offset, error) {
	var body offsetsBody
	err := e.do(ctx, http.MethodGet, "/offsets", nil, &body)
	return body.Offsets, err
}

func (e javaRuntime) Alter(ctx context.Context, changes []store.Offset) error {
	return e.do(ctx, http.MethodPatch, "/offsets", offsetsBody{Offsets: changes}, nil)
}
