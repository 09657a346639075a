package httpsink

import (
	"math/big"
	"net/http"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
)

// row returns an unwrapped row of a captured table.
func row(id int32, price, note any) connect.Record {
	key := cdc.Struct("t.Key", cdc.Required("id", connect.TypeInt32))
	value := cdc.Struct("t.Value",
		connect.Field{Name: "price", Schema: connect.DecimalSchema(2).AsOptional()},
		cdc.Optional("note", connect.TypeString))
	r := connect.Record{Topic: "t", KeySchema: key, ValueSchema: value}
	r.Key = &connect.Struct{Schema: key, Values: []any{id}}
	r.Value = &connect.Struct{Schema: value, Values: []any{price, note}}
	exactvalue.Detach(&r)
	return r
}

func TestRowsAreSentExactly(t *testing.T) {
	rows := []connect.Record{
		row(1, connect.Decimal{Unscaled: big.NewInt(1250), Scale: 2}, nil), row(2, exactvalue.Value{Text: "NaN"}, "x"),
	}
	a := newAPI(t, nil)
	equal(t, a.put(t.Context(), "/${key}", rows), nil)
	equal(t, a.received(), `[POST /1 {"price":12.50,"note":null} POST /2 {"price":"NaN","note":"x"}]`)
	equal(t, a.header.Get("Content-Type"), "application/json")

	a = newAPI(t, nil)
	equal(t, a.put(t.Context(), "/${key}", rows[:1], "ottla.value.conversion", "none"), nil)
	equal(t, a.received(), `[POST /Struct%7Bid%3D1%7D Struct{price=12.50}]`)

	err := a.put(t.Context(), "/${key}", []connect.Record{row(1, nil, change.DefaultPlaceholder)})
	contains(t, err, `"note"`, "REPLICA IDENTITY FULL")
}

func TestARepeatedRequestHasTheSameIdempotencyKey(t *testing.T) {
	var keys []string
	a := newAPI(t, func(w http.ResponseWriter, r *http.Request, n int, _ string) {
		keys = append(keys, r.Header.Get("Idempotency-Key"))
		if n == 0 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	for range 2 {
		equal(t, a.put(t.Context(), "", records("k", "same", "k", "same")), nil)
	}
	equal(t, a.put(t.Context(), "", records("k", "same"), idempotencyProperty, ""), nil)
	first := keys[0]
	second := keys[2]
	equal(t, keys, []string{first, first, second, first, second, ""})
	if first == second {
		t.Error("two records have one key")
	}
}

func TestACopyLosesDeletedAndTruncatedRows(t *testing.T) {
	tombstone := records("1", nil)
	a := withStatuses(t, http.StatusNotFound)
	contains(t, a.put(t.Context(), "/${key}", tombstone), "behavior.on.null.values=delete")
	equal(t, a.put(t.Context(), "/${key}", tombstone, nullProperty, "ignore"), nil)
	equal(t, a.put(t.Context(), "/${key}", tombstone, nullProperty, "delete"), nil) // as if it were repeated
	equal(t, a.received(), "[DELETE /1]")

	truncate := connect.Record{Topic: "t", Value: connect.Map{{Key: "op", Value: "t"}}}
	task := &connecttest.RereadingTask{
		Log: connecttest.SinkRecords(0, row(1, nil, "a"), row(1, nil, "b"), truncate, row(2, nil, "c")),
	}
	a = newAPI(t, nil)
	c := Plugins().Connectors[0]
	env := connecttest.Env(t, c.Config, properties(a.url+"/${key}", nullProperty, "delete"))
	s, err := c.Sink(t.Context(), env, task)
	equal(t, err, nil)
	defer func() { _ = s.Close() }()
	equal(t, s.Put(t.Context(), task.Log[2:]), nil)
	equal(t, a.received(), `[DELETE /1 POST /2 {"price":null,"note":"c"}]`)
	task.LogStart = 1
	contains(t, s.Put(t.Context(), task.Log[2:]), "no longer has the records", truncateProperty+"=false")

	a = newAPI(t, nil)
	truncate.Key = "k"
	err = a.put(t.Context(), "/${key}", []connect.Record{truncate}, nullProperty, "delete", truncateProperty, "false")
	equal(t, err, nil)
	equal(t, a.received(), `[POST /k {"op":"t"}]`)
}

func TestTheTombstoneOfADeleteEventIsNoError(t *testing.T) {
	const deleted = `{"schema":{},"payload":{"op":"d","before":{"id":1},"after":null}}`
	a := newAPI(t, nil)
	equal(t, a.putAiven(records("1", deleted, "1", nil)), nil)
	contains(t, a.putAiven(records("1", deleted, "2", nil)), "tombstone")

	// The task starts between the two records.
	task := &connecttest.RereadingTask{Log: connecttest.SinkRecords(0, records("1", deleted, "1", nil)...)}
	c := Plugins().Connectors[0]
	s, err := c.Sink(t.Context(), connecttest.Env(t, c.Config, properties(a.url+"/${key}")), task)
	equal(t, err, nil)
	defer func() { _ = s.Close() }()
	equal(t, s.Put(t.Context(), task.Log[1:]), nil)
}
