package debezium

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/reshape"
)

const outboxDoc = `Turns the rows that are inserted into an outbox table into messages. Three columns supply the
topic, the key and the value, and the row's ID becomes the header "id". Deletes, tombstones and truncate events are
dropped. Records that are not change events pass unchanged.

A payload that cannot be expanded stays a string. An expanded payload may have 64 levels, 4,096 members in an object,
and 4 million values. Tracing is not supported.`

// eventRouter returns the outbox transform. Unlike Debezium's class, it names the schema of an envelope after each
// message's own route, orders the fields of an expanded array's objects by their first appearance, and accepts a
// ZonedTimestamp or a Timestamp as the event's time.
func eventRouter() plugin {
	return plugin{
		Class: "io.debezium.transforms.outbox.EventRouter",
		Doc:   outboxDoc,
		Config: connect.ConfigDef{
			{Name: "table.field.event.id", Default: "id", Doc: "The column for the header `id`."},
			{Name: "table.field.event.key", Default: "aggregateid", Doc: "The column for the key."},
			{Name: "table.field.event.payload", Default: "payload", Doc: "The column for the value."},
			{
				Name: "table.field.event.timestamp",
				Doc:  "A timestamp column for the record's timestamp, which is otherwise the event's `ts_ms`.",
			},
			{
				Name: "table.field.event.schema.version",
				Doc:  "An integer column for the version of the envelope's schema.",
			},
			{Name: "table.field.event.type", Default: "type", Ignored: true, Doc: "Debezium does not use it either."},
			{Name: "table.field.event.payload.id", Ignored: true, Doc: "Debezium no longer uses it."},
			{
				Name: "table.fields.additional.placement", Type: connect.PropertyList,
				Doc: "More columns, as `column:placement` or `column:placement:name`. " +
					"The placement is `header`, `partition`, or `envelope`, which makes the value a struct of `payload` and those columns.",
			},
			{
				Name:    "table.field.additional.missing",
				Default: "error",
				Values:  []string{"error", "ignore"},
				Doc:     "What happens if the table lacks one of those columns.",
			},
			{
				Name:    "table.expand.json.payload",
				Type:    connect.PropertyBoolean,
				Default: "false",
				Doc:     "Whether a payload that is the text of a JSON object becomes a struct.",
			},
			{
				Name:    "table.json.payload.null.behavior",
				Default: "ignore",
				Values:  []string{"ignore", "optional_bytes"},
				Doc:     "Whether null members of an expanded payload are left out or become optional bytes.",
			},
			{
				Name:    "table.json.payload.empty.array.behavior",
				Default: "ignore",
				Values:  []string{"ignore", "optional_string"},
				Doc:     "Whether empty arrays in an expanded payload are left out or become arrays of optional strings.",
			},
			{
				Name:    "field.name.adjustment.mode",
				Default: "none",
				Values:  []string{"none", "avro"},
				Doc:     "With `avro`, characters that Avro does not allow in the names of an expanded payload become underscores.",
			},
			{
				Name:    "table.op.invalid.behavior",
				Aliases: []string{"debezium.op.invalid.behavior"},
				Default: "warn",
				Values:  []string{"warn", "error", "fatal"},
				Doc: "Whether an update of the outbox table is skipped with a warning, " +
					"is skipped with an error in the log, or fails the record.",
			},
			{Name: "route.by.field", Default: "aggregatetype", Doc: "The string column that selects the topic."},
			{
				Name:    "route.topic.regex",
				Default: "(?<routedByValue>.*)",
				Check:   reshape.CheckPattern,
				Doc:     "A regular expression for the whole value of that column.",
			},
			{
				Name:    "route.topic.replacement",
				Default: "outbox.event.${routedByValue}",
				Doc:     "The topic if the expression matches. Otherwise the topic is the column's value.",
			},
			{
				Name:    "route.tombstone.on.empty.payload",
				Type:    connect.PropertyBoolean,
				Default: "false",
				Doc:     "Whether a null or blank payload gives a tombstone.",
			},
			replaceNullProperty("Whether a null column that has a default is replaced by that default."),
			{Name: "tracing.*", Ignored: true, Doc: "There is no tracing."},
		},
		New: newOutbox,
	}
}

// placement is an additional column and where it goes.
type placement struct{ column, place, name string }

type outbox struct {
	cfg        connect.Config
	log        *slog.Logger
	router     *reshape.Router
	additional []placement
	wrap       bool      // some column is placed in the envelope
	expander   *expander // nil if payloads are not expanded
	envelopes  reshape.Memo[envelopeKey, *reshape.Plan]
}

type envelopeKey struct {
	row, payload *connect.Schema
	route        string
	version      int32
}

func newOutbox(env connect.Env) (_ connect.Transform, err error) {
	cfg := env.Config
	t := &outbox{cfg: cfg, log: env.Log}
	for _, element := range cfg.List("table.fields.additional.placement") {
		parts := strings.Split(element, ":")
		for i := range parts {
			parts[i] = strings.TrimSpace(parts[i])
		}
		if len(parts) == 2 {
			parts = append(parts, parts[0])
		}
		if len(parts) != 3 || !slices.Contains([]string{"header", "envelope", "partition"}, strings.ToLower(parts[1])) {
			return nil, fmt.Errorf("invalid element %q in table.fields.additional.placement: "+
				"write column:placement or column:placement:name, with the placement header, envelope or partition",
				element)
		}
		p := placement{parts[0], strings.ToLower(parts[1]), parts[2]}
		t.additional = append(t.additional, p)
		t.wrap = t.wrap || p.place == "envelope"
	}
	if cfg.Bool("table.expand.json.payload") {
		t.expander = newExpander(cfg)
	}
	t.router, err = reshape.NewRouter(cfg.String("route.topic.regex"), cfg.String("route.topic.replacement"))
	return t, err
}

// outboxRow reads the columns that properties name, and keeps the first error.
type outboxRow struct {
	*connect.Struct
	cfg connect.Config
	err error
}

func (r *outboxRow) column(property string, defaults bool) (*connect.Schema, any) {
	i := r.Schema.Index(r.cfg.String(property))
	if i >= 0 {
		return r.Schema.Fields[i].Schema, reshape.Field(r.Struct, i, defaults && r.cfg.Bool(replaceNull))
	}
	if r.err == nil {
		r.err = fmt.Errorf(
			"%s has no column %q; correct %s, or limit the transform to the outbox table with a predicate",
			r.Schema.Name, r.cfg.String(property), property)
	}
	return nil, nil
}

func (t *outbox) Apply(r *connect.Record, _ *connect.Origin) (bool, error) {
	event := envelope(r)
	if event == nil {
		return r.Value != nil, nil
	}
	after, _ := event.Get("after").(*connect.Struct)
	if op, _ := event.Get("op").(string); op == "u" {
		return false, t.unexpectedUpdate(r.Topic)
	} else if op == "d" || after == nil {
		return false, nil
	}
	row := &outboxRow{Struct: after, cfg: t.cfg}
	out := connect.Record{Headers: r.Headers}
	id := connect.Header{Name: "id"}
	id.Schema, id.Value = row.column("table.field.event.id", true)
	out.KeySchema, out.Key = row.column("table.field.event.key", true)
	out.ValueSchema, out.Value = row.column("table.field.event.payload", true)
	_, routeValue := row.column("route.by.field", false)
	route, ok := routeValue.(string)
	if row.err != nil {
		return false, row.err
	} else if !ok {
		return false, fmt.Errorf("route.by.field: column %q must be a string, but is %s",
			t.cfg.String("route.by.field"), convert.Describe(routeValue))
	}
	out.Topic, _ = t.router.Route(route)
	reshape.AddHeader(&out, id)
	err := errors.Join(t.setTimestamp(&out, event, row), t.place(&out, after), t.setValue(&out, row, route))
	if err != nil {
		return false, err
	}
	*r = out
	return true, nil
}

// MakesMessages implements repair.Outbox.
func (*outbox) MakesMessages() {}

func (t *outbox) unexpectedUpdate(topic string) error {
	const message = "skipped an update of the outbox table, which should only get inserts and deletes"
	switch t.cfg.String("table.op.invalid.behavior") {
	case "fatal":
		return errors.New("unexpected update of the outbox table; set table.op.invalid.behavior=warn to skip updates")
	case "error":
		t.log.Error(message, "topic", topic)
	default:
		t.log.Warn(message, "topic", topic)
	}
	return nil
}

func (t *outbox) setTimestamp(out *connect.Record, event *connect.Struct, row *outboxRow) (err error) {
	const property = "table.field.event.timestamp"
	if millis, ok := event.Get("ts_ms").(int64); ok {
		out.Timestamp = time.UnixMilli(millis)
	}
	if t.cfg.String(property) == "" {
		return nil
	}
	schema, value := row.column(property, false)
	if value == nil {
		return row.err
	}
	n, _ := value.(int64)
	switch schema.Name {
	case "io.debezium.time.Timestamp":
		out.Timestamp = time.UnixMilli(n)
	case "io.debezium.time.MicroTimestamp":
		out.Timestamp = time.UnixMilli(n / 1e3)
	case "io.debezium.time.NanoTimestamp":
		out.Timestamp = time.UnixMilli(n / 1e6)
	case "io.debezium.time.ZonedTimestamp":
		out.Timestamp, err = time.Parse(time.RFC3339Nano, convert.ToString(value))
	case connect.TimestampName:
		out.Timestamp, _ = value.(time.Time)
	default:
		err = fmt.Errorf("%s: column %q is not a timestamp", property, t.cfg.String(property))
	}
	return err
}

// place sets the headers and the partition, and checks that all additional columns exist.
func (t *outbox) place(out *connect.Record, row *connect.Struct) error {
	for _, p := range t.additional {
		switch i := row.Schema.Index(p.column); {
		case i < 0 && t.cfg.String("table.field.additional.missing") == "error":
			return fmt.Errorf("%s has no column %q; correct table.fields.additional.placement",
				row.Schema.Name, p.column)
		case i < 0:
		case p.place == "header":
			reshape.AddHeader(out, connect.Header{
				Name:   p.name,
				Schema: row.Schema.Fields[i].Schema,
				Value:  reshape.Field(row, i, t.cfg.Bool(replaceNull)),
			})
		case p.place == "partition" && row.Schema.Fields[i].Schema.Type != connect.TypeInt32:
			return fmt.Errorf("column %q must be an INT32 to be the partition", p.column)
		case p.place == "partition":
			out.Partition, out.HasPartition = row.Values[i].(int32)
		}
	}
	return nil
}

// setValue turns the payload in out into the message's value.
func (t *outbox) setValue(out *connect.Record, row *outboxRow, route string) error {
	text, isText := out.Value.(string)
	if (out.Value == nil || isText && strings.TrimSpace(text) == "") && t.cfg.Bool("route.tombstone.on.empty.payload") {
		out.ValueSchema = nil
		out.Value = nil
		return nil
	}
	if isText && t.expander != nil {
		if v, err := t.expander.expand(text); err != nil {
			t.log.Warn("the outbox payload stays a string", "topic", out.Topic, "error", err)
		} else {
			out.ValueSchema = v.Schema
			out.Value = v
		}
	}
	if !t.wrap {
		return nil
	}
	key := envelopeKey{row: row.Schema, payload: out.ValueSchema, route: route}
	if t.cfg.String("table.field.event.schema.version") != "" {
		_, version := row.column("table.field.event.schema.version", false)
		var ok bool
		if key.version, ok = version.(int32); !ok && version != nil {
			return fmt.Errorf("table.field.event.schema.version: the column must be an INT32, but is %s",
				convert.Describe(version))
		}
	}
	plan, err := t.envelopes.Get(key, key.payload, func(*connect.Schema) (*reshape.Plan, error) {
		return t.planEnvelope(key)
	})
	if err != nil {
		return err
	}
	v := plan.Apply(row.Struct, t.cfg.Bool(replaceNull))
	v.Values[0] = out.Value
	out.ValueSchema = plan.Schema
	out.Value = v
	return row.err
}

func (t *outbox) planEnvelope(key envelopeKey) (*reshape.Plan, error) {
	last := strings.LastIndexByte(key.row.Name, '.') + 1
	name := strings.TrimSuffix(key.row.Name[:last]+key.route+"."+key.row.Name[last:], ".")
	plan := &reshape.Plan{Schema: &connect.Schema{Type: connect.TypeStruct, Name: name, Version: int(key.version)}}
	err := plan.Add("payload", key.payload, reshape.New)
	for _, p := range t.additional {
		if i := key.row.Index(p.column); i >= 0 && p.place == "envelope" && err == nil {
			err = plan.Add(p.name, key.row.Fields[i].Schema, i)
		}
	}
	return plan, err
}
