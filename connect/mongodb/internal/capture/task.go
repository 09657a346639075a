// Package capture is the MongoDB source with Debezium's properties, records and offsets.
//
// Package reader reads the snapshot and the stream. This package decides where it starts, applies
// the field rules, and builds the envelopes, in which documents are strings of Extended JSON. Between the
// responses of the stream, it runs the incremental snapshots that repairs and signals request.
//
// To run the main tests of this package:
//
//	./test ./connect/mongodb
//	./test full ./connect/mongodb
package capture

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/connect/mongodb/internal/client"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// Run runs a task until ctx ends, or with snapshot.mode=initial_only until the snapshot is complete. A new connector
// normally takes a snapshot and then streams, and a restarted connector continues from its offset.
func Run(ctx context.Context, env connect.Env, task connect.SourceTask) error {
	s, problems := parseSettings(env.Config)
	if err := connect.Errors(problems); err != nil {
		return err
	}
	c, err := client.Open(ctx, env.Host, s.connection())
	if err != nil {
		return err
	}
	defer c.Close()
	connect.Connected(task)
	e := newEmitter(s, env, task)
	from, err := e.startPosition(ctx, c.SetName)
	if err != nil {
		return err
	}
	r := &reader.Reader{
		Options:   s.readerOptions(c),
		Env:       env,
		Client:    c,
		Handler:   e,
		Lasting:   e.out.Warnings,
		BatchHook: e,
		Found:     e.found,
	}
	r.Query = e.query
	// fail is the default, as in Debezium, but only an explicit fail lets one oversized event stop all collections.
	const oversizeProperty = "cursor.oversize.handling.mode"
	if !env.Config.IsSet(oversizeProperty) || env.Config.String(oversizeProperty) != "fail" {
		r.Skipped = e.skipped
	}
	e.reader = r
	err = r.Run(ctx, from)
	// The oplog has a limited size, and after a long outage it may no longer reach back to the offset. Changes are lost
	// then, so the task starts again with a snapshot only if the mode allows that, and otherwise fails.
	mode := env.Config.String("snapshot.mode")
	if errors.Is(err, reader.ErrPositionLost) && (mode == "when_needed" || mode == "always") {
		r.Warn("the oplog had lost the connector's position, so the collections are read again")
		e.lostPosition = true
		e.snapshots.window = nil
		s.complete = nil
		err = r.Run(ctx, reader.Position{Copy: &reader.Copy{}})
	}
	if errors.Is(err, reader.ErrPositionLost) {
		return fmt.Errorf("%w; enlarge the oplog, and to read the collections again, "+
			"set snapshot.mode=when_needed", err)
	}
	return err
}

// startPosition returns where the reader starts, and restores the remaining state in the offset. set is the name of the
// replica set, or empty for a sharded cluster.
func (e *emitter) startPosition(ctx context.Context, set string) (reader.Position, error) {
	s := e.settings
	// Earlier versions of Debezium also have the name of the replica set in the partition.
	former := connect.NewSourcePartition(map[string]any{"server_id": s.Prefix, "rs": cmp.Or(set, "cluster")})
	for _, partition := range []connect.SourcePartition{s.partition(), former} {
		var stored offset
		found, err := e.task.Offset(ctx, partition, &stored)
		if err != nil {
			return reader.Position{}, err
		}
		if !found {
			continue
		}
		// If the configuration dismisses stored warnings, the offset must be written again. The reader does that at its
		// start.
		if err := e.restore(stored); err != nil {
			return reader.Position{}, err
		}
		from, err := stored.position()
		switch {
		case err != nil:
		case s.cfg.String("snapshot.mode") == "always":
			from.Copy = &reader.Copy{}
		case !s.readsData() && from.Copy != nil && !from.Copy.Only:
			// The mode no longer asks for the interrupted snapshot. The copy of a renamed collection would continue.
			from.Copy = nil
		default:
			err = s.planAdded(stored, &from)
		}
		return from, err
	}

	// There is no offset, so the connector is new.
	if err := e.out.Repairs.Restore("", false); err != nil {
		return reader.Position{}, err
	}
	if s.readsData() {
		return reader.Position{Copy: &reader.Copy{}}, nil
	}
	// A BSON timestamp has the seconds in its high 32 bits. The default becomes zero, which means the present.
	start := uint64(max(0, s.cfg.Int("capture.start.op.time")))
	return reader.Position{Time: bson.Timestamp{T: uint32(start >> 32), I: uint32(start)}}, nil
}

// restore loads the warnings, repairs, known collections and incremental snapshots from an offset.
func (e *emitter) restore(stored offset) (err error) {
	if _, err := e.out.Warnings.Restore(stored.Warnings); err != nil {
		return err
	}
	if err := e.out.Repairs.Restore(stored.Repairs, true); err != nil {
		return err
	}
	isCaptured := func(name reader.Namespace) bool { return e.collection(name).captured }
	if err := e.known.restore(stored.Collections, isCaptured); err != nil {
		return err
	}
	e.snapshots.requests, err = incremental.ParseRequests(stored.Requests)
	return err
}

func (s *settings) partition() connect.SourcePartition {
	return connect.NewSourcePartition(map[string]any{"server_id": s.Prefix})
}

// Validate checks the properties, the connection and the right to open the stream.
func Validate(ctx context.Context, env connect.Env) []connect.Problem {
	s, problems := parseSettings(env.Config)
	if len(problems) > 0 {
		return problems
	}
	ctx, cancel := context.WithTimeout(ctx, client.ValidateTimeout)
	defer cancel()
	c, err := client.Open(ctx, env.Host, s.connection())
	if err != nil {
		return append(client.Problem(uriProperty, err), s.connection().Warnings(uriProperty)...)
	}
	defer c.Close()
	r := &reader.Reader{Options: s.readerOptions(c), Env: env, Client: c}
	return append(client.Problem(uriProperty, r.Check(ctx)), s.connection().Warnings(uriProperty)...)
}
