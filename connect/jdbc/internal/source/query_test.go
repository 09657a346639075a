package source

import (
	"testing"
	"time"

	"ottla.dev/ottla/connect/connecttest"
)

func TestTheRepeatedHourIsReadAfterItsSecondPass(t *testing.T) {
	s, _ := parse(connecttest.Env(t, properties(), map[string]string{
		"connection.url":        "jdbc:postgresql://localhost/db",
		"mode":                  "timestamp",
		"timestamp.column.name": "at",
		"db.timezone":           "Europe/Berlin",
	}).Config)
	// At 01:00 UTC, the clocks went from 02:00 to 03:00 on 31 March, and from 03:00 to 02:00 on 27 October.
	for _, c := range []struct {
		localTime bool
		now, want string
	}{
		{true, "2024-10-26 23:59:59", "2024-10-26 23:59:59"},
		{true, "2024-10-27 00:30:00", "2024-10-27 00:00:00"},
		{true, "2024-10-27 01:00:00", "2024-10-27 00:00:00"},
		{true, "2024-10-27 01:59:59", "2024-10-27 00:00:00"},
		{true, "2024-10-27 02:00:00", "2024-10-27 02:00:00"},
		{true, "2024-03-31 01:00:00", "2024-03-31 01:00:00"},
		{false, "2024-10-27 00:30:00", "2024-10-27 00:30:00"},
	} {
		now, _ := time.Parse(time.DateTime, c.now)
		polled := &table{settings: s, layout: &layout{localTime: c.localTime}}
		if end, err := polled.end(t.Context(), nil, now); err != nil || end.Format(time.DateTime) != c.want {
			t.Errorf("%+v: rows are read until %v (%v)", c, end, err)
		}
	}
}
