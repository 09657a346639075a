package source

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// cursor is the place of a row in the order in which a table is read.
type cursor struct {
	hasID, hasTime bool
	id             int64
	time           time.Time // in UTC, so that cursors can be compared with ==
}

// storedOffset is the JSON form of a cursor.
type storedOffset struct {
	Incrementing *int64 `json:"incrementing,omitempty"`
	Nanos        *int64 `json:"timestamp_nanos,omitempty"` // within the second, including the milliseconds
	Timestamp    *int64 `json:"timestamp,omitempty"`       // in milliseconds since 1970

	// Recent has the groups of the window, and Floor its floor as JSON. Both are empty if the window has no groups.
	Recent string `json:"ottla_recent,omitempty"`
	Floor  string `json:"ottla_floor,omitempty"`
}

// offset is the position of a table: the greatest cursor that has been read, and the window that ends with it.
type offset struct {
	cursor cursor
	window window
}

func (o offset) MarshalJSON() ([]byte, error) {
	stored := o.cursor.stored()
	if o.window.rows > 0 {
		floor, _ := o.window.floor.MarshalJSON() // it has only numbers
		stored.Floor = string(floor)
		stored.Recent = o.window.encode()
	}
	return json.Marshal(stored)
}

func (c cursor) MarshalJSON() ([]byte, error) { return json.Marshal(c.stored()) }

func (c cursor) stored() (o storedOffset) {
	if c.hasID {
		o.Incrementing = &c.id
	}
	if c.hasTime {
		o.Timestamp = new(c.time.UnixMilli())
		o.Nanos = new(int64(c.time.Nanosecond()))
	}
	return o
}

// windowOf returns the window of an offset. The window is empty if it does not end with the offset's cursor, because a
// user has then set the offset or changed the mode.
func (s *settings) windowOf(o storedOffset) window {
	w := window{floor: o.cursor()}
	var floor storedOffset
	groups, err := decodeGroups(o.Recent)
	if err != nil || len(groups) == 0 || json.Unmarshal([]byte(o.Floor), &floor) != nil ||
		s.cursorAt(groups[len(groups)-1].mark) != o.cursor() {
		return w
	}
	w.floor = floor.cursor()
	w.reset(groups, nil)
	return w
}

func (o storedOffset) cursor() (c cursor) {
	if o.Incrementing != nil {
		c.hasID = true
		c.id = *o.Incrementing
	}
	if o.Timestamp != nil {
		c.hasTime = true
		c.time = time.UnixMilli(*o.Timestamp).UTC()
		if o.Nanos != nil {
			c.time = time.Unix(c.time.Unix(), *o.Nanos).UTC()
		}
	}
	return c
}

// partitions returns the source partitions under which a table's offset may be stored. The first is
// for new offsets. Newer PostgreSQL drivers for Java also report the database, and old versions of
// the connector used the bare name.
func (s *settings) partitions(id database.TableID) []connect.SourcePartition {
	if s.query != "" {
		return []connect.SourcePartition{connect.NewSourcePartition(map[string]any{"query": "query"})}
	}
	all := []connect.SourcePartition{connect.NewSourcePartition(map[string]any{"protocol": "1", "table": id.String()})}
	if s.target.Dialect == database.Postgres {
		all = append(all, connect.NewSourcePartition(map[string]any{
			"protocol": "1", "table": s.target.Database + "." + id.String(),
		}))
	}
	return append(all, connect.NewSourcePartition(map[string]any{"table": id.Name}))
}

// loadOffset finds the table's offset. The table keeps the partition under which it was found.
func (t *table) loadOffset(ctx context.Context, task connect.SourceTask) error {
	candidates := t.partitions(t.id)
	t.partition = candidates[0]
	for _, p := range candidates {
		var o storedOffset
		if found, err := task.Offset(ctx, p, &o); err != nil {
			return fmt.Errorf("offset of %s: %w", p, err)
		} else if found {
			t.partition = p
			t.cursor = o.cursor()
			t.window = t.windowOf(o)
			break
		}
	}
	return nil
}

func checkOffset(_ connect.Config, partition, offset []byte) error {
	var p struct{ Table, Query string }
	if err := json.Unmarshal(partition, &p); err != nil || p.Table == "" && p.Query != "query" {
		return errors.New(`invalid partition: it must be {"protocol":"1","table":"SCHEMA.TABLE"} or {"query":"query"}`)
	}
	var o *storedOffset
	if len(offset) == 0 {
		return nil
	}
	err := json.Unmarshal(offset, &o)
	if err != nil ||
		o != nil &&
			(o.Incrementing == nil && o.Timestamp == nil || o.Nanos != nil && (*o.Nanos < 0 || *o.Nanos >= 1e9)) {
		return errors.New("invalid offset: it needs the integer incrementing, timestamp (in milliseconds) or both, " +
			"and may have timestamp_nanos from 0 to 999999999")
	}
	return nil
}
