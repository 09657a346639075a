package payload

import (
	"cmp"
	"strings"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/text/rawjson"
)

// Say a user wants all change events of the customer 42, and writes value.id=42 or value.after.id=42. As they stand,
// the first matches no event, and the second misses the deletes and the updates that gave the row to another customer.

// RowReadings returns the ways in which a filter should read a change event to find both of its rows, or nil for
// another value. Each reading is the event with one row as its new row, and with that row's columns as further fields.
// The reading of the real new row comes first. The readings are only for Message.Match.
func (p Payload) RowReadings() (readings []Payload) {
	rows := p.changeRows()
	for _, row := range []string{rows["after"], rows["before"]} {
		if row != "" {
			readings = append(readings, p.with(`{"after":`+row+"}", row))
		}
	}
	return readings
}

// Unchanged returns the first of the RowReadings with its new row as the old row too. A filter that matches the event
// but not this reading depends on what the update has replaced.
func (p Payload) Unchanged() (_ Payload, isUpdate bool) {
	rows := p.changeRows()
	row := rows["after"]
	if row == "" || rows["before"] == "" {
		return p, false
	}
	return p.with(`{"before":`+row+`,"after":`+row+"}", row), true
}

// with returns the value with the members of further JSON objects.
func (p Payload) with(objects ...string) Payload {
	p.typed = joinObjects(append([]string{cmp.Or(p.typed, p.Text)}, objects...)...)
	return p
}

// changeRows returns the members of a change event that are objects, or nil for another value.
func (p Payload) changeRows() map[string]string {
	if !p.IsJSON() || !strings.Contains(p.Text, `"op"`) { // it saves scanning most other values
		return nil
	}
	event := cmp.Or(p.typed, p.Text)
	if fields := new(decode.Values).Scan(value.Fields(event, true)); !fields.IsEnvelope() {
		return nil
	}
	rows := map[string]string{}
	for members := value.Fields(event, true); members.Next(); {
		switch v := members.Value(); {
		case v.Kind == value.Object, v.Kind == value.Text && strings.HasPrefix(v.S, "{") && rawjson.Valid(v.S):
			rows[members.Name()] = v.S // the connector for MongoDB writes its documents as strings
		default:
		}
	}
	return rows
}

// joinObjects returns a JSON object with the members of all objects. Of equal names, a filter takes the last.
func joinObjects(objects ...string) string {
	var members []string
	for _, object := range objects {
		object = strings.TrimSpace(object)
		if inner := strings.TrimSpace(strings.TrimSuffix(strings.TrimPrefix(object, "{"), "}")); inner != "" {
			members = append(members, inner)
		}
	}
	return "{" + strings.Join(members, ",") + "}"
}
