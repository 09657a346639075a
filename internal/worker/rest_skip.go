package worker

import (
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/worker/store"
)

// This file serves POST /connectors/NAME/skip. When a target rejects a record, some sinks hold its topic: they retry
// the record, and write nothing after it. This request lets a user give up on that record.
//
// The handler takes the record's exact position from the status, and sends it to the tasks through the config topic,
// because they may run on other workers. It responds once the consumer group's offset has passed the record.

const skipPoll = 200 * time.Millisecond

// SkipRequest is the body of POST /connectors/NAME/skip, which is optional.
type SkipRequest struct {
	Topic string `json:"topic"` // may be empty if only one topic is held
	All   bool   `json:"all"`   // as in connectstatus.Skip
}

func (w *Worker) postSkip(r request) (int, any, error) {
	var body SkipRequest
	if err := r.decodeOptional(&body); err != nil {
		return 0, nil, err
	}
	skip := connectstatus.Skip{All: body.All}
	err := w.withConnector(r, func(c store.Connector, p *prepared) (err error) {
		switch {
		case !p.IsSink():
			return reject(http.StatusBadRequest, "connector %s is not a sink; to resume a suspended table, "+
				"run `ottla connect snapshot`", c.Name)
		case c.Target != store.Started:
			return reject(http.StatusConflict, "connector %s is paused or stopped; resume it first", c.Name)
		}
		if err := w.statuses.Sync(r.Context()); err != nil {
			return err
		}
		if skip.Records, err = recordsToSkip(w.status(c), body.Topic); err != nil {
			return err
		}
		// The wait below reads the group's offsets. A sender without that permission must fail before any record is
		// skipped.
		if _, err := w.readOffsets(r.Context(), p); err != nil {
			return err
		}
		options, _ := json.Marshal(skip) // strings and numbers always encode
		sent := store.TaskRequest{Kind: store.SkipRequest, Options: options}
		_, withdraw, err := w.storeRequest(r, sent, func(store.Connector) error { return nil })
		if err != nil {
			return err
		}
		defer withdraw()
		return w.withGroup(p, func(admin *kadm.Client, group string) error {
			return w.awaitSkipped(r, admin, group, skip.Records)
		})
	})
	return http.StatusOK, skip, err
}

// recordsToSkip returns the records at which the tasks hold a topic. The topic may be omitted only if no other topic is
// held. Skipping in all held topics could drop valid rows that only wait for their parent rows.
func recordsToSkip(status Status, topic string) (records []connectstatus.Record, _ error) {
	held := status.Held()
	var topics []string
	for _, t := range held {
		topics = append(topics, t.Table)
	}
	topics = slices.Compact(slices.Sorted(slices.Values(topics)))
	switch {
	case len(topics) == 0 && status.Total().State == store.Failed:
		return nil, reject(http.StatusConflict, "connector %s holds no record, which only JDBC and Iceberg sinks with "+
			"upserts and without errors.tolerance do. It has failed: %s", status.Name, status.Total().Detail)
	case len(topics) == 0:
		return nil, reject(http.StatusConflict, "connector %s holds no record, so there is none to skip", status.Name)
	case topic == "" && len(topics) == 1:
		topic = topics[0]
	case !slices.Contains(topics, topic):
		return nil, reject(http.StatusConflict, "name a topic that connector %s holds: %q", status.Name, topics)
	}
	for _, t := range held {
		switch {
		case t.Table != topic:
		// The cause concerns the whole topic, such as a missing permission on its table.
		case t.Record == connectstatus.Record{}:
			return nil, reject(http.StatusConflict, "skipping a record would not help; %v", t)
		default:
			records = append(records, t.Record)
		}
	}
	return records, nil
}

// awaitSkipped waits until the group has passed the records, and the status no longer lists them.
func (w *Worker) awaitSkipped(r request, admin *kadm.Client, group string, records []connectstatus.Record) error {
	for attempt := range retry.Every(skipPoll).Within(responseTimeout).Loop(r.Context()) {
		c, err := w.connector(r)
		if err != nil {
			return err
		}
		committed, err := groupoffset.Fetch(r.Context(), admin, group)
		if ignoreMissingGroup(err) != nil {
			return err
		}
		status := w.status(c)
		waiting := slices.IndexFunc(records, func(record connectstatus.Record) bool {
			offset, _ := committed.Lookup(record.Topic, record.Partition)
			hasRecord := func(t connectstatus.Table) bool { return t.Record == record }
			return slices.ContainsFunc(status.Held(), hasRecord) || offset.At <= record.Offset
		})
		if waiting < 0 {
			return nil
		}
		if attempt.IsLast() {
			return reject(http.StatusConflict, "timeout waiting for connector %s to get past record %v; it is %s: %s",
				c.Name, records[waiting], status.Total().State, status.Total().Detail)
		}
	}
	return r.Context().Err()
}
