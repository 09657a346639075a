package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/errcode"
	"ottla.dev/ottla/internal/worker/store"
	"ottla.dev/ottla/internal/worker/task"
)

// This file serves /connectors/NAME/offsets (KIP-875), with which users read, change or reset a connector's position. A
// source's offsets are in an offsets topic, and a sink's in its consumer group.
//
// A request to stop a connector returns before its tasks have ended. If a user reset the offsets right afterwards, a
// task's last commit could restore them. So these endpoints first wait until no worker has a task of the stopped
// connector.

// offsetsBody is the body of GET and PATCH /connectors/NAME/offsets (KIP-875).
type offsetsBody struct {
	Offsets []store.Offset `json:"offsets"`
}

// withConnector calls f with the prepared config of the connector that the path names, and removes
// secrets from its error.
func (w *Worker) withConnector(r request, f func(store.Connector, *prepared) error) error {
	if err := w.configs.Sync(r.Context()); err != nil {
		return err
	}
	c, err := w.connector(r)
	if err != nil {
		return err
	}
	// The request acts with its sender's rights on the group or topic that the config names, so the config must have a
	// valid signature.
	if _, err := w.configOwner(c); err != nil {
		return reject(http.StatusConflict, "%v", err)
	}
	p, err := w.prepareConnector(c)
	if err != nil {
		return reject(http.StatusBadRequest, "%v", err)
	}
	p.owner = httpauth.ActorOf(r.Context())
	if invalid := connect.Errors(p.Problems); invalid != nil {
		return reject(http.StatusBadRequest, "invalid connector config: %s", p.redact(invalid.Error()))
	}
	return p.protect(func() error { return f(c, p) })
}

// protect calls f, which may run the connector's code, and removes secrets from its error.
func (p *prepared) protect(f func() error) error {
	err := task.Protect(f)
	if err == nil {
		return nil
	}
	e := asRestError(err)
	e.Message = p.redact(e.Message)
	return e
}

// withGroup calls f with the consumer group of a sink, and a client with its consumer's principal.
func (rt *runtime) withGroup(p *prepared, f func(admin *kadm.Client, group string) error) error {
	consumer, err := rt.client(p, "consumer", store.NoTask)
	if err != nil {
		return err
	}
	cl, err := consumer.Open()
	if err != nil {
		return err
	}
	defer cl.Close()
	return f(kadm.NewClient(cl), task.ConsumerGroup(p.name, consumer.Config))
}

func (w *Worker) getOffsets(r request) (int, any, error) {
	var body offsetsBody
	err := w.withConnector(r, func(c store.Connector, p *prepared) (err error) {
		// The offsets of a stopped connector are used to continue elsewhere, so they must be final.
		if _, err := w.awaitLastCommits(r.Context(), c.Name); err != nil {
			return err
		}
		body.Offsets, err = w.readOffsets(r.Context(), p)
		return err
	})
	return http.StatusOK, body, err
}

// readOffsets returns the offsets of a connector. With an error, they may be incomplete.
func (rt *runtime) readOffsets(ctx context.Context, p *prepared) ([]store.Offset, error) {
	if !p.IsSink() {
		offsets, release, err := rt.sourceOffsets(ctx, p)
		if err != nil {
			return nil, err
		}
		defer release()
		err = offsets.Sync(ctx)
		return offsets.All(p.name), err
	}

	all := []store.Offset{}
	err := rt.withGroup(p, func(admin *kadm.Client, group string) error {
		committed, err := groupoffset.Fetch(ctx, admin, group)
		for _, o := range committed.Sorted() {
			partition, _ := json.Marshal(map[string]any{"kafka_topic": o.Topic, "kafka_partition": o.Partition}) // cannot fail
			all = append(all, store.Offset{Partition: partition, Offset: fmt.Appendf(nil, `{"kafka_offset":%d}`, o.At)})
		}
		return store.Use{Operation: "Describe", Group: group}.Explain(ignoreMissingGroup(err))
	})
	return all, err
}

// ignoreMissingGroup drops the error for a missing consumer group. A sink that has never run simply has no offsets.
func ignoreMissingGroup(err error) error {
	if errors.Is(err, kerr.GroupIDNotFound) {
		return nil
	}
	return err
}

// alterOffsets serves PATCH, and DELETE, which resets all offsets.
func (w *Worker) alterOffsets(r request) (int, any, error) {
	var body offsetsBody
	verb := "reset"
	if r.Method == http.MethodPatch {
		if err := r.decode(&body); err != nil {
			return 0, nil, err
		}
		verb = "altered"
		if len(body.Offsets) == 0 {
			return 0, nil, reject(http.StatusBadRequest, "the request has no offsets")
		}
	}

	// A null offset deletes the position, for which package store expects nil.
	for i, o := range body.Offsets {
		if string(o.Offset) == "null" {
			body.Offsets[i].Offset = nil
		}
	}

	ctx := r.Context()
	err := w.withConnector(r, func(c store.Connector, p *prepared) error {
		if err := w.awaitStopped(ctx, c.Name); err != nil {
			return err
		}
		return w.alter(ctx, c, p, body.Offsets)
	})
	return http.StatusOK, map[string]string{
		"message": "The offsets for this connector have been " + verb + " successfully",
	}, err
}

// alter changes the offsets of a stopped connector, or resets them if there are no changes.
func (rt *runtime) alter(ctx context.Context, c store.Connector, p *prepared, changes []store.Offset) error {
	if !p.IsSink() {
		return rt.alterSource(ctx, p, c.FencedTasks, changes)
	}
	return rt.withGroup(p, func(admin *kadm.Client, group string) error {
		return alterSink(ctx, admin, group, changes)
	})
}

// awaitStopped waits until no worker runs a task of a stopped connector, whose last commit would
// overwrite the new offsets.
func (w *Worker) awaitStopped(ctx context.Context, name string) error {
	stopped, err := w.awaitLastCommits(ctx, name)
	if err != nil || stopped {
		return err
	}
	return rejectAs(errcode.NotStopped, http.StatusBadRequest,
		"Connectors must be in the STOPPED state before their offsets can be modified: call PUT /connectors/%s/stop first",
		name)
}

// awaitLastCommits reports whether a connector is stopped. If so, it first waits until its tasks have ended.
func (w *Worker) awaitLastCommits(ctx context.Context, name string) (stopped bool, _ error) {
	for range retry.Every(stopCheckInterval).Loop(ctx) {
		if c, _ := w.configs.Get(name); c.Target != store.Stopped {
			return false, nil
		}
		if tasks, known := w.liveTasks(name); known && len(tasks) == 0 {
			return true, nil
		}
	}
	return false, fmt.Errorf("timeout waiting for the tasks of connector %s to stop", name)
}

// alterSource stores changes, or resets all offsets if there are none. With exactly-once support,
// it first fences the producers of the tasks 0 to tasks-1, so that a zombie cannot commit over the
// result.
func (rt *runtime) alterSource(ctx context.Context, p *prepared, tasks int, changes []store.Offset) error {
	// Check all changes before writing any.
	for _, o := range changes {
		if err := store.CheckFlat(o.Partition); err != nil {
			return reject(http.StatusBadRequest, "invalid partition: %v", err)
		}
		if o.Offset == nil {
			continue
		}
		err := store.CheckFlat(o.Offset)
		if err == nil && p.Connector.CheckOffset != nil {
			err = p.Connector.CheckOffset(p.Config, o.Partition, o.Offset)
		}
		if err != nil {
			return reject(http.StatusBadRequest, "invalid offset of partition %s: %v", o.Partition, err)
		}
	}

	if rt.settings.exactlyOnce() {
		if err := rt.fence(ctx, p, tasks); err != nil {
			return err
		}
	}

	offsets, release, err := rt.sourceOffsets(ctx, p)
	if err != nil {
		return err
	}
	defer release()
	if err := offsets.Sync(ctx); err != nil {
		return err
	}
	// A reset writes a tombstone for every stored partition.
	if len(changes) == 0 {
		for _, o := range offsets.All(p.name) {
			changes = append(changes, store.Offset{Partition: o.Partition})
		}
	}
	return offsets.Write(ctx, p.name, changes)
}

// alterSink commits and deletes the offsets in changes. If there are none, it resets all offsets by
// deleting the consumer group, as Kafka Connect does.
func alterSink(ctx context.Context, admin *kadm.Client, group string, changes []store.Offset) (err error) {
	var set kadm.Offsets
	var remove kadm.TopicsSet
	for _, o := range changes {
		topic := jsonMember(o.Partition, "kafka_topic")
		partition := jsonMember(o.Partition, "kafka_partition")
		p, err := strconv.ParseUint(partition, 10, 31)
		if err != nil || topic == "" {
			return reject(http.StatusBadRequest,
				"a sink's partition must have kafka_topic and an integer kafka_partition")
		}
		if o.Offset == nil {
			remove.Add(topic, int32(p))
			continue
		}
		offset, err := strconv.ParseUint(jsonMember(o.Offset, "kafka_offset"), 10, 63)
		if err != nil {
			return reject(http.StatusBadRequest,
				"a sink's offset must be null or have an integer kafka_offset that is not negative")
		}
		const noLeaderEpoch = -1
		set.AddOffset(topic, int32(p), int64(offset), noLeaderEpoch)
	}

	// The error names the missing ACL: deleting needs Delete on the group, and committing needs Read.
	use := store.Use{Operation: "Delete", Group: group}
	if len(changes) == 0 {
		_, err = admin.DeleteGroup(ctx, group)
	}
	if len(set) > 0 {
		// Without the mark, the sink would report an offset below the log start as lost records.
		task.MarkOutside(ctx, admin, set)
		if err = admin.CommitAllOffsets(ctx, group, set); err != nil {
			use.Operation = "Read"
		}
	}
	if len(remove) > 0 && err == nil {
		var removed kadm.DeleteOffsetsResponses
		if removed, err = admin.DeleteOffsets(ctx, group, remove); err == nil {
			err = removed.Error()
		}
	}

	switch err = ignoreMissingGroup(err); {
	case errors.Is(err, kerr.NonEmptyGroup), errors.Is(err, kerr.UnknownMemberID),
		errors.Is(err, kerr.GroupSubscribedToTopic):
		return fmt.Errorf("consumer group %s still has members: stop them, or retry after their session timeout (%w)",
			group, err)
	case err != nil:
		return fmt.Errorf("cannot change the offsets of consumer group %s: %w", group, use.Explain(err))
	}
	return nil
}

// jsonMember returns a string or number in a JSON object as text, or "".
func jsonMember(object []byte, name string) string {
	var members map[string]json.RawMessage
	if json.Unmarshal(object, &members) != nil || string(members[name]) == "null" {
		return ""
	}
	return strings.Trim(string(members[name]), `"`)
}
