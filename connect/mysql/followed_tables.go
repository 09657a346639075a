package mysql

import (
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/metadata/stale"
)

// This file tells package cdc which tables the stream follows, so that it can report the topic of a table that was
// dropped or renamed. The catalog has the answer, because the stream applies each DDL statement to it.

var (
	_ cdc.Follower = repairSource{}
	_ cdc.Filler   = repairSource{}
)

func (d repairSource) Followed() []cdc.TableID { return d.knownTables() }

// Unfilled returns no table, because repairs read the rows of every table that the initial snapshot lacks.
func (repairSource) Unfilled() []cdc.TableID { return nil }

func (d repairSource) InSnapshot() bool { return d.position.cursor != nil }

func (d repairSource) Ending(id cdc.TableID) string {
	switch awaited := d.awaited[id]; {
	case !d.captures(id), isScratch(id.Name): // each online schema change drops its scratch tables
		return stale.Deselected
	// The catalog also lacks a table whose definition is being read from the server.
	case awaited != nil && !isMissing(awaited.failure):
		return ""
	}
	return stale.Dropped
}
