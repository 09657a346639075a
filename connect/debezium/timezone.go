package debezium

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // a container may have no time zone files

	"ottla.dev/ottla/connect"
)

const timezoneDoc = "Converts the times in the rows of change events to a time zone. " +
	"A `ZonedTimestamp` keeps its instant and gets the zone's offset, " +
	"and a `ZonedTime` gets the offset that the zone has now. " +
	"A timestamp without a zone is read as a local time of the zone, and becomes UTC. " +
	"Keys, dates and times of day are not converted.\n\n" +
	"Unlike Debezium's class, it keeps null and infinity as they are, " +
	"and gives a `ZonedTimestamp` the right offset in the hours around a change " +
	"of daylight saving time."

func timezoneConverter() plugin {
	const rules = "Each rule is `source:TABLE`, `topic:TOPIC` or one of these with `:FIELD`, or `NAME:FIELD` for a table or a topic. " +
		"A field may start with `before.`, `after.` or `source.`."
	return plugin{
		Class: "io.debezium.transforms.TimezoneConverter",
		Doc:   timezoneDoc,
		Config: connect.ConfigDef{
			{
				Name:     "converted.timezone",
				Required: true,
				Doc:      "The zone, such as `Europe/Berlin` or `+05:30`.",
				Check: func(name string) error {
					_, err := loadZone(name)
					return err
				},
			},
			{Name: "include.list", Type: connect.PropertyList, Doc: "What to convert; by default everything. " + rules},
			{Name: "exclude.list", Type: connect.PropertyList, Doc: "What not to convert, in the same form."},
		},
		New: func(env connect.Env) (connect.Transform, error) {
			include := env.Config.List("include.list")
			exclude := env.Config.List("exclude.list")
			if len(include) > 0 && len(exclude) > 0 {
				return nil, errors.New("include.list and exclude.list cannot be combined; remove one of them")
			}
			zone, zoneErr := loadZone(env.Config.String("converted.timezone"))
			fields, rulesErr := parseZoneRules(slices.Concat(include, exclude))
			return &zoneConverter{zone: zone, fields: fields, include: len(include) > 0}, errors.Join(zoneErr, rulesErr)
		},
	}
}

func loadZone(name string) (*time.Location, error) {
	const maxOffset = 18 * 3600
	for _, layout := range []string{"-07:00", "-07:00:00"} {
		t, err := time.Parse(layout, name)
		if _, offset := t.Zone(); err == nil && max(offset, -offset) <= maxOffset {
			return time.FixedZone(name, offset), nil
		}
	}
	zone, err := time.LoadLocation(name)
	if err != nil || name == "Local" { // which may differ between workers
		return nil, errors.New("unknown time zone; use a name such as Europe/Berlin, or an offset such as +05:30")
	}
	return zone, nil
}

// ruleTarget is what a rule applies to. kind is "source", "topic", or empty for both.
type ruleTarget struct{ kind, name string }

// parseZoneRules returns the fields that the rules name for each target, which are none for a whole
// table. As in Debezium, a rule without a kind has that of the rule before it.
func parseZoneRules(rules []string) (map[ruleTarget][]string, error) {
	fields := map[ruleTarget][]string{}
	kind := ""
	for i, rule := range rules {
		parts := strings.Split(rule, ":")
		valid := i > 0 || len(parts) > 1
		if first := strings.ToLower(parts[0]); len(parts) > 1 && (first == "source" || first == "topic") {
			kind = first
			parts = parts[1:]
		}
		if !valid || len(parts) > 2 || slices.Contains(parts, "") {
			return nil, fmt.Errorf(
				"invalid rule %q: use source:TABLE, topic:TOPIC, one of these with :FIELD, or NAME:FIELD", rule)
		}
		target := ruleTarget{kind, parts[0]}
		fields[target] = append(fields[target], parts[1:]...)
	}
	return fields, nil
}

type zoneConverter struct {
	zone    *time.Location
	fields  map[ruleTarget][]string
	include bool // the rules name what to convert, and not what to leave
}

// rule returns the fields of the first target that matches an event.
func (c *zoneConverter) rule(topic string, event *connect.Struct) (fields []string, matched bool) {
	source, _ := event.Get("source").(*connect.Struct)
	table, _ := source.Get("table").(string)
	for _, target := range []ruleTarget{{"topic", topic}, {"source", table}, {"", topic}, {"", table}} {
		if fields, matched = c.fields[target]; matched {
			break
		}
	}
	return fields, matched
}

func (c *zoneConverter) Apply(r *connect.Record, _ *connect.Origin) (bool, error) {
	event := envelope(r)
	if event == nil {
		return true, nil
	}
	fields, matched := c.rule(r.Topic, event)
	if len(fields) == 0 && matched != c.include {
		return true, nil
	}
	namesSource := slices.ContainsFunc(fields, func(f string) bool { return strings.HasPrefix(f, "source.") })
	out := &connect.Struct{Schema: event.Schema, Values: slices.Clone(event.Values)}
	for i, f := range event.Schema.Fields {
		block, ok := event.Values[i].(*connect.Struct)
		if !ok || f.Name != "before" && f.Name != "after" && (f.Name != "source" || !namesSource) {
			continue
		}
		var err error
		if out.Values[i], err = c.convertBlock(f.Name, block, fields); err != nil {
			return false, err
		}
	}
	r.Value = out
	return true, nil
}

// convertBlock returns a copy of before, after or source, in which the selected fields are converted.
func (c *zoneConverter) convertBlock(
	name string, block *connect.Struct, fields []string,
) (_ *connect.Struct, err error) {
	isSource := name == "source"
	out := &connect.Struct{Schema: block.Schema, Values: slices.Clone(block.Values)}
	for i, f := range block.Schema.Fields {
		listed := slices.Contains(fields, name+"."+f.Name) || !isSource && slices.Contains(fields, f.Name)
		if len(fields) > 0 && listed != c.include {
			continue
		}
		if n, ok := out.Values[i].(int64); ok && isSource && f.Schema.Name == "" {
			out.Values[i] = c.toWallClock(f.Name, n)
		} else if out.Values[i], err = c.convert(f.Schema.Name, out.Values[i]); err != nil {
			return nil, fmt.Errorf("field %s.%s: %w", name, f.Name, err)
		}
	}
	return out, nil
}

// The numbers of each unit in a second.
const (
	millisPerSecond = 1e3
	microsPerSecond = 1e6
	nanosPerSecond  = 1e9
)

func (c *zoneConverter) convert(schemaName string, value any) (any, error) {
	switch v := value.(type) {
	case time.Time:
		if schemaName == connect.TimestampName {
			return time.UnixMilli(c.fromWallClock(v.UnixMilli(), millisPerSecond)).UTC(), nil
		}
	case int64:
		switch schemaName {
		case "io.debezium.time.Timestamp":
			return c.fromWallClock(v, millisPerSecond), nil
		case "io.debezium.time.MicroTimestamp":
			return c.fromWallClock(v, microsPerSecond), nil
		case "io.debezium.time.NanoTimestamp":
			return c.fromWallClock(v, nanosPerSecond), nil
		}
	case string:
		switch schemaName {
		case "io.debezium.time.ZonedTimestamp":
			return c.convertZonedTimestamp(v)
		case "io.debezium.time.ZonedTime":
			_, offset := time.Now().In(c.zone).Zone()
			return inZone(v, "15:04:05.999999999", time.FixedZone("", offset))
		}
	}
	return value, nil
}

func (c *zoneConverter) convertZonedTimestamp(text string) (string, error) {
	// A sign starts -infinity, or a year outside 0 to 9999, which keeps its instant in any case.
	if text == "infinity" || strings.HasPrefix(text, "-") || strings.HasPrefix(text, "+") {
		return text, nil
	}
	return inZone(text, "2006-01-02T15:04:05.999999999", c.zone)
}

// inZone rewrites text, which has a layout followed by an offset, for another zone. As in Java, an
// offset has seconds only if it needs them.
func inZone(text, layout string, zone *time.Location) (string, error) {
	const (
		inMinutes = "Z07:00"
		inSeconds = "Z07:00:00"
	)
	t, err := time.Parse(layout+inMinutes, text)
	if err != nil {
		t, err = time.Parse(layout+inSeconds, text)
	}
	if err != nil {
		return "", errors.New("the value is not an ISO 8601 time with an offset")
	}
	t = t.In(zone)
	if _, offset := t.Zone(); offset%60 != 0 {
		return t.Format(layout + inSeconds), nil
	}
	return t.Format(layout + inMinutes), nil
}

// offsetAt returns the zone's offset in seconds.
func (c *zoneConverter) offsetAt(unixSeconds int64) int64 {
	_, offset := time.Unix(unixSeconds, 0).In(c.zone).Zone()
	return int64(offset)
}

func wholeSeconds(n, perSecond int64) int64 {
	if n%perSecond < 0 {
		return n/perSecond - 1
	}
	return n / perSecond
}

// fromWallClock returns the instant at which the zone's clocks show a time. For a time that a change
// of the offset skips or repeats, it uses the offset before the change, as Java does.
func (c *zoneConverter) fromWallClock(n, perSecond int64) int64 {
	const (
		infinite = 9223e15 // PostgreSQL's infinities are at or near the limits of int64
		day      = 24 * 3600
	)
	if n > infinite || n < -infinite {
		return n
	}
	local := wholeSeconds(n, perSecond)
	offset := c.offsetAt(local - day)
	later := c.offsetAt(local + day)
	if c.offsetAt(local-offset) != offset && c.offsetAt(local-later) == later {
		offset = later
	}
	return n - offset*perSecond
}

// toWallClock converts an instant in the source block to the time that the zone's clocks show.
func (c *zoneConverter) toWallClock(field string, n int64) int64 {
	var perSecond int64
	switch field {
	case "ts_ms":
		perSecond = millisPerSecond
	case "ts_us":
		perSecond = microsPerSecond
	case "ts_ns":
		perSecond = nanosPerSecond
	default:
		return n
	}
	return n + c.offsetAt(wholeSeconds(n, perSecond))*perSecond
}
