package timetext

import "time"

// InZone reads the fields of a time in UTC as those of a zone. As in PostgreSQL and in Java's calendar, a time that the
// clocks skip has the offset from before the change, and one that they show twice has the offset from after it.
func InZone(wall time.Time, zone *time.Location) time.Time {
	if zone == time.UTC {
		return wall
	}
	offsetAt := func(t time.Time) time.Duration {
		_, east := t.In(zone).Zone()
		return time.Duration(east) * time.Second
	}
	const beyondOffsets = 24 * time.Hour // no offset is larger, and no two changes are closer
	after := offsetAt(wall.Add(beyondOffsets))
	if instant := wall.Add(-after); offsetAt(instant) == after {
		return instant
	}
	return wall.Add(-offsetAt(wall.Add(-beyondOffsets)))
}
