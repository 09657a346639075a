package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/kafka/connecttopic"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/worker/move"
	"ottla.dev/ottla/internal/worker/remote"
	"ottla.dev/ottla/internal/worker/spec"
	"ottla.dev/ottla/internal/worker/store"
)

// This file serves POST /connectors/NAME/move, which moves a connector between two runtimes: Ottla's workers, and the
// Java cluster, a Kafka Connect cluster. Package move has the steps.
//
// Say the worker crashes after it has copied the offsets. Both runtimes then have a stopped connector, and resuming
// both would duplicate its records. So the move has a record in the config topic, which names the destination, shows
// whether the move is committed, and blocks other changes. Repeating the request on any worker finishes the move, and
// before the commit, a request for the origin cancels it. A lease in the record keeps two requests from working on the
// move at once.

// The time limits of the two phases of a move. The lease outlasts both together.
const (
	prepareMoveTimeout = 60 * time.Second
	endMoveTimeout     = 25 * time.Second
	moveLease          = 2 * time.Minute
)

// moveRequest is the body of POST /connectors/NAME/move.
type moveRequest struct {
	To     string    `json:"to"`
	Config rawConfig `json:"config"` // replaces the connector's config, unless it is nil
	// SameConverters is the caller's assurance that both runtimes have the same default converters.
	SameConverters bool `json:"same_converters"`
}

// moveCommand returns the command that moves a connector, quoted for a shell.
func moveCommand(name, to string) string {
	return "ottla connect move " + human.ShellWord(name) + " --to " + to
}

// leased reports whether a request is working on a move. The lease of a crashed worker ends with its
// membership.
func (w *Worker) leased(m store.Move) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, member := w.plan.Workers[m.Lease.Member]
	// A worker that is outside the group does not know the members, so it goes by the time alone.
	return (member || w.plan.Member == "") && time.Now().UnixMilli() < m.Lease.Until
}

func (w *Worker) describeMove(name string, m store.Move) string {
	if w.leased(m) {
		return "it is being moved to the runtime " + m.To
	}
	command := moveCommand(name, m.To)
	if m.NewConfig && !m.Committed {
		command += " --config FILE"
	}
	text := fmt.Sprintf("its move to the runtime %s is incomplete; to finish it, repeat `%s`", m.To, command)
	if !m.Committed {
		text += fmt.Sprintf(", or cancel it with `%s`", moveCommand(name, otherRuntime(m.To)))
	}
	return text
}

// checkNotMoving rejects changes during a move, which could start the connector in both runtimes.
func (w *Worker) checkNotMoving(name string) error {
	if record, _ := w.configs.JavaName(name); record.Moving() {
		return w.rejectChange(name, record.Move)
	}
	return nil
}

func (w *Worker) rejectChange(name string, m store.Move) error {
	return reject(http.StatusConflict, "Connector %s cannot be changed: %s", name, w.describeMove(name, m))
}

func (w *Worker) moveConnector(r request) (int, any, error) {
	var body moveRequest
	if err := r.decode(&body); err != nil {
		return 0, nil, err
	}
	if body.To != connectstatus.Ottla && body.To != connectstatus.Java {
		return 0, nil, reject(http.StatusBadRequest, "the runtime to move to must be ottla or java")
	}
	if body.To == connectstatus.Java && w.java.cluster == nil {
		return 0, nil, reject(http.StatusBadRequest, "this worker has no Java cluster: set its %surl", JavaPrefix)
	}
	ctx := r.Context()
	if err := w.configs.Sync(ctx); err != nil {
		return 0, nil, err
	}

	m := &mover{Worker: w, name: r.PathValue("name")}
	owner := w.locate(ctx, m.name)
	m.record, _ = w.configs.JavaName(m.name)
	m.local, _ = w.configs.Get(m.name)
	message := "moved " + m.name + " to " + body.To
	var err error
	switch pending := m.record.Move; {
	case owner == "":
		err = reject(http.StatusNotFound, "Connector %s not found", m.name)
	// Another request is at work, or it is too late to cancel.
	case w.leased(pending), pending.Committed && pending.To != body.To:
		err = w.rejectChange(m.name, pending)
	case pending.Committed:
		err = m.finish(ctx)
	// The interrupted move had a new config, which is not stored. Continuing would silently use the old config.
	case pending.NewConfig && pending.To == body.To && body.Config == nil:
		err = w.rejectChange(m.name, pending)
	case owner != body.To:
		err = m.run(ctx, body)
	case m.record.Moving(): // the request names the origin of an uncommitted move
		message = "canceled the move of " + m.name + " to " + pending.To
		err = m.conclude(ctx, move.Move.Cancel)
	case body.Config != nil:
		err = reject(http.StatusConflict, "Connector %s is already in the runtime %s; update its config instead",
			m.name, body.To)
	default:
		message = m.name + " is already in the runtime " + body.To
	}
	return http.StatusOK, map[string]string{"name": m.name, "runtime": body.To, "message": message}, err
}

// mover is one request to move a connector.
type mover struct {
	*Worker
	name   string
	record store.JavaName  // as the request has last read or written it
	local  store.Connector // Ottla's connector when the request started, if it had one
}

func (m *mover) runtimeNamed(name string) moveRuntime {
	if name == connectstatus.Java {
		return javaRuntime{m}
	}
	return ottlaRuntime{m}
}

func (m *mover) steps() move.Move {
	pending := m.record.Move
	return move.Move{
		From:   m.runtimeNamed(otherRuntime(pending.To)),
		To:     m.runtimeNamed(pending.To),
		Target: pending.State,
	}
}

// checkRecord returns an error if another request has changed the record of the move.
func (m *mover) checkRecord() error {
	if now, _ := m.configs.JavaName(m.name); now != m.record {
		return reject(http.StatusConflict, "another request has changed connector %s", m.name)
	}
	return nil
}

// confirm precedes each change to the Java cluster. If this worker has dropped out of its group, another request may
// have taken over the move, and resuming or deleting the connector would then interfere with that request.
func (m *mover) confirm(ctx context.Context) error {
	if err := m.configs.Sync(ctx); err != nil {
		return err
	}
	return m.checkRecord()
}

// write changes the config topic, unless another request has changed the record of the move.
func (m *mover) write(ctx context.Context, decide func(*store.Batch) error) error {
	return m.update(ctx, func(_ context.Context, b *store.Batch) error {
		if err := m.checkRecord(); err != nil {
			return err
		}
		return decide(b)
	})
}

// save replaces the record of the move.
func (m *mover) save(ctx context.Context, next store.JavaName) error {
	err := m.write(ctx, func(b *store.Batch) error {
		// Until the first record is stored, other requests can still change the connector. The move would undo such a
		// change, because it has already read the config and the target state.
		now, _ := m.configs.Get(m.name)
		if !m.record.Moving() && (now.Revision != m.local.Revision || now.TargetRevision != m.local.TargetRevision) {
			return reject(http.StatusConflict, "another request has changed connector %s", m.name)
		}
		b.PutJavaName(m.name, next)
		return nil
	})
	if err == nil {
		m.record = next
	}
	return err
}

// acquire stores a record with a lease for this request.
func (m *mover) acquire(ctx context.Context, next store.JavaName) error {
	m.mu.Lock()
	next.Move.Lease = store.Lease{Member: m.plan.Member, Until: time.Now().Add(moveLease).UnixMilli()}
	m.mu.Unlock()
	if next.Move.Lease.Member == "" {
		return reject(http.StatusServiceUnavailable, "the worker is not a member of its group; try again")
	}
	return m.save(ctx, next)
}

// run moves the connector from the start. If that fails before the commit, it cancels the move.
func (m *mover) run(ctx context.Context, body moveRequest) error {
	config, next, err := m.check(ctx, body)
	if err == nil {
		err = m.acquire(ctx, next)
	}
	if err != nil {
		return err
	}

	// A client that disconnects must not leave the connector stopped.
	ctx = context.WithoutCancel(ctx)
	limited, cancel := context.WithTimeout(ctx, prepareMoveTimeout)
	defer cancel()
	if err := m.steps().Prepare(limited, config); err != nil {
		if undone := m.end(ctx, move.Move.Cancel); undone != nil {
			return fmt.Errorf("%w\nCanceling the move failed too: %w", err, undone)
		}
		return fmt.Errorf("%w\nThe move is canceled, and the connector is as it was", err)
	}

	// A commit that reports an error may still have been stored, so it is not safe to cancel afterwards.
	next = m.record
	next.Move.Committed = true
	if err := m.save(ctx, next); err != nil {
		return m.abandon(ctx, err)
	}
	return m.end(ctx, move.Move.Finish)
}

// check returns the config for the destination and the record of the move, if the move can succeed.
func (m *mover) check(ctx context.Context, body moveRequest) (map[string]string, store.JavaName, error) {
	next := m.record
	if err := m.checkJavaCluster(ctx); err != nil {
		return nil, next, err
	}
	from, err := m.runtimeNamed(otherRuntime(body.To)).describe(ctx)
	if err != nil {
		return nil, next, err
	}
	if !next.Moving() && from.target != store.Stopped && dropsSlotOnStop(from.config) {
		return nil, next, reject(http.StatusBadRequest, "Connector %s has slot.drop.on.stop=true, so stopping it "+
			"would drop its replication slot and lose changes. Removing the property stops it too: remove it and "+
			"set snapshot.mode=when_needed, and move the connector after its new snapshot", m.name)
	}
	// A repeated move keeps its record, which has the target state from before the connector was stopped.
	if !next.Moving() {
		if from.target == "" {
			return nil, next, reject(http.StatusConflict, "Connector %s is starting or restarting; try again", m.name)
		}
		next = store.JavaName{Type: from.kind, Move: store.Move{To: body.To, State: from.target}}
	}

	config := maps.Clone(from.config)
	if body.Config != nil {
		next.Move.NewConfig = true
		if config, err = body.Config.over(nil, false); err != nil {
			return nil, next, err
		}
	}
	// A class with a default converter of its own has it only in Ottla, whatever the defaults of the runtimes are.
	class, _ := spec.FindConnector(m.cfg.Plugins.Connectors, config["connector.class"])
	if !body.SameConverters || class.Converter != nil {
		err = checkConverters(config)
	}
	if err == nil && body.To == connectstatus.Java && from.kind != "sink" {
		err = m.checkPublication(ctx, config)
	}
	if err == nil {
		err = m.runtimeNamed(body.To).admit(ctx, config)
	}
	if err == nil && from.kind != unknownType && (from.kind == "sink") != connecttopic.IsSink(config) {
		err = reject(http.StatusBadRequest, "a move cannot turn a source into a sink, or a sink into a source")
	}
	return config, next, err
}

// checkPublication rejects the move of a PostgreSQL connector whose slot has a publication that only Ottla would find.
func (m *mover) checkPublication(ctx context.Context, config map[string]string) error {
	if config["database.dbname"] == "" || config["publication.name"] != "" {
		return nil
	}
	offsets, err := m.runtimeNamed(connectstatus.Ottla).Offsets(ctx)
	for _, o := range offsets {
		var stored struct {
			Publication string `json:"ottla_publication"`
		}
		if json.Unmarshal(o.Offset, &stored) == nil && stored.Publication != "" {
			return reject(http.StatusBadRequest, "The slot of connector %s has its own publication, which Debezium "+
				"would not use. Set publication.name=%s", m.name, stored.Publication)
		}
	}
	return err
}

// dropsSlotOnStop reports whether a PostgreSQL connector gives up its position when it stops.
func dropsSlotOnStop(config map[string]string) bool {
	return strings.EqualFold(strings.TrimSpace(config["slot.drop.on.stop"]), "true")
}

// checkConverters prevents a move from changing the format of records. The default converters of a Java worker cannot
// be read, and may differ from Ottla's, so the config must name its converters.
func checkConverters(config map[string]string) error {
	for _, property := range []string{"key.converter", "value.converter"} {
		if strings.TrimSpace(config[property]) == "" {
			return reject(http.StatusBadRequest,
				"the config has no %s, so the format of its records depends on the runtime's default. Set key.converter "+
					"and value.converter, or add --same-converters if both runtimes have the same defaults", property)
		}
	}
	return nil
}

// finish completes the committed move of an earlier request. If the copy has since been deleted directly on
// the Java cluster, it only removes the record, because the origin may have the last copy of the config.
func (m *mover) finish(ctx context.Context) error {
	var err error
	if m.record.Move.To == connectstatus.Java {
		_, err = javaRuntime{m}.observe(ctx)
	}
	if err == nil {
		return m.conclude(ctx, move.Move.Finish)
	}
	if !remote.IsNotFound(err) {
		return err
	}

	err = m.write(ctx, func(b *store.Batch) error {
		b.DeleteJavaName(m.name)
		return nil
	})
	if err != nil {
		return err
	}
	remedy := "create it again"
	if _, kept := m.configs.Get(m.name); kept {
		remedy = "it is stopped in the runtime ottla; resume it, and move it again"
	}
	return reject(http.StatusConflict, "the Java cluster no longer has connector %s, so its move is abandoned: %s",
		m.name, remedy)
}

// conclude finishes or cancels the move of an earlier request.
func (m *mover) conclude(ctx context.Context, phase func(move.Move, context.Context) error) error {
	if err := m.acquire(ctx, m.record); err != nil {
		return err
	}
	return m.end(context.WithoutCancel(ctx), phase)
}

// end finishes or cancels a move, and then removes the move from the config topic. If the connector ends up on the Java
// cluster, the record of its name stays.
func (m *mover) end(ctx context.Context, phase func(move.Move, context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, endMoveTimeout)
	defer cancel()
	err := phase(m.steps(), limited)
	if err == nil {
		err = m.write(ctx, func(b *store.Batch) error {
			if m.owner(m.name) == connectstatus.Java {
				b.PutJavaName(m.name, store.JavaName{Type: m.record.Type})
			} else {
				b.DeleteJavaName(m.name)
			}
			return nil
		})
	}
	if err != nil {
		return m.abandon(ctx, err)
	}
	m.log.Info("connector move ended", "connector", m.name, "runtime", m.owner(m.name))
	return nil
}

// abandon releases the lease of a move that has failed, and adds to the cause how to continue.
func (m *mover) abandon(ctx context.Context, cause error) error {
	next := m.record
	next.Move.Lease = store.Lease{}
	_ = m.save(ctx, next) // otherwise the lease expires
	m.log.Warn("connector move is incomplete", "connector", m.name, "error", cause)
	return errors.Join(cause, fmt.Errorf("connector %s: %s", m.name, m.describeMove(m.name, next.Move)))
}
