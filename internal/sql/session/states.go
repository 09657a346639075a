package session

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/stale"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/kafka"
)

// This file finds the facts that stale.go judges.

// StatesOperation responds with the result of Session.States for the topics that the caller may read. A user with Read
// on one topic alone could not tell otherwise that the topic is a table with a key, or a view that has failed.
const StatesOperation = "sql.states"

// InputState is what the catalog and the runners' reports show of a view, of a table that has its topic's name, or
// of the target of an INSERT. The exported fields are for every user who may read the topic, so they have nothing of a
// definition or of an error.
type InputState struct {
	ID      string       `json:"id"`
	Kind    catalog.Kind `json:"kind"`
	Keyed   bool         `json:"keyed,omitempty"`   // a table's records replace and delete rows
	Emptied bool         `json:"emptied,omitempty"` // the first records of the topic are no rows of its table

	// The other fields are as in Query.
	State      string `json:"state,omitempty"`
	Lag        int64  `json:"lag,omitempty"`
	Unattended bool   `json:"unattended,omitempty"`
	Incomplete bool   `json:"incomplete,omitempty"`
	// Lapsed means that the view reads a topic that no longer follows its table, perhaps through other views.
	Lapsed bool `json:"lapsed,omitempty"`
	// LapseState is the state of that lapse.
	LapseState string `json:"lapse_state,omitempty"`
	// Doubtful means that the view has sql.Table.Doubts.
	Doubtful bool `json:"doubtful,omitempty"`

	// Losses has the queries that write the topic and have drops. HasInputLoss means that one has a Query.InputLoss.
	Losses       []LateLoss `json:"losses,omitempty"`
	HasInputLoss bool       `json:"has_input_loss,omitempty"`

	inputLoss   *LateLoss
	lastError   string
	lapsedTopic string
}

// States returns the current states by topic. The caller must not change the map.
func (s *Session) States(ctx context.Context) (map[string]InputState, error) {
	states := s.states.get(ctx, time.Now(), func(ctx context.Context) (map[string]InputState, error) {
		return s.readStates(ctx, (*call).statesInTopics)
	})
	return states.byName, states.err
}

// inputStates returns recent states that were not read before since.
func (s *Session) inputStates(ctx context.Context, since time.Time) *observed[InputState] {
	return s.states.get(ctx, since, func(ctx context.Context) (map[string]InputState, error) {
		return s.readStates(ctx, (*call).statesFromAnywhere)
	})
}

func (s *Session) readStates(
	ctx context.Context, read func(*call, context.Context) (map[string]InputState, error),
) (map[string]InputState, error) {
	c, err := s.begin(sql.Options{})
	if err != nil {
		return nil, err
	}
	defer c.end()
	return read(c, ctx)
}

// statesFromAnywhere asks a broker if the user may not read the topics. If the broker cannot help, the denial stands.
func (c *call) statesFromAnywhere(ctx context.Context) (map[string]InputState, error) {
	states, err := c.statesInTopics(ctx)
	if !isDenied(err) {
		return states, err
	}
	states, brokerErr := operation.Call[map[string]InputState](ctx, c.client, StatesOperation, struct{}{})
	if brokerErr != nil {
		return nil, err
	}
	return states, nil
}

func (c *call) statesInTopics(ctx context.Context) (map[string]InputState, error) {
	entries, err := c.listedEntries(ctx)
	if err != nil {
		return nil, err
	}
	states := map[string]InputState{}
	for _, e := range entries {
		if t := e.Table; e.Kind == catalog.Table && e.Name == t.Topic {
			states[e.Name] = InputState{
				ID: e.ID, Kind: e.Kind, Keyed: len(t.PrimaryKey) > 0 || t.Format != "", Emptied: t.Start != nil,
			}
		}
	}
	queries, err := c.summarize(ctx, entries)
	for _, q := range queries {
		if q.Kind == catalog.View {
			view, _ := find(entries, q.Name)
			states[q.Name] = InputState{
				ID:          q.ID,
				Kind:        q.Kind,
				State:       q.State,
				Lag:         q.Lag,
				Unattended:  q.unattended,
				Incomplete:  q.incomplete,
				Lapsed:      q.LapsedTopic != "",
				LapseState:  q.Lapse.State,
				Doubtful:    len(view.Doubts) > 0,
				lastError:   q.LastError,
				lapsedTopic: q.LapsedTopic,
			}
		}
	}
	addLateLosses(states, queries)
	return states, err
}

func isDenied(err error) bool {
	return errors.Is(err, kerr.TopicAuthorizationFailed) ||
		(err != nil && sqlstate.Of(err) == sqlstate.InsufficientPrivilege)
}

// observer returns the session that reads the states of the inputs.
func (c *call) observer() *Session { return cmp.Or(c.Observer, c.Session) }

// staleTopics returns recent marks that were not read before since.
func (c *call) staleTopics(ctx context.Context, since time.Time) *observed[stale.Mark] {
	return c.marks.get(ctx, since, func(ctx context.Context) (map[string]stale.Mark, error) {
		return kafka.StaleTopics(ctx, c.client)
	})
}
