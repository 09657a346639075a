package restclient

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/cutover"
)

// A PostgreSQL connector's replication slot outlives the connector, and retains WAL until the database's disk is full.
// But another program may be about to continue from it. The REST API therefore never drops a slot with its connector,
// and the command and the console let the user choose.

// SlotOf returns the replication slot that remains after a connector with this config is deleted, or "".
func SlotOf(config map[string]string) string {
	is := func(property, value string) bool {
		return strings.EqualFold(strings.TrimSpace(config[property]), value)
	}
	class := config["connector.class"]
	// A class can be named without its package and its last word.
	isPostgres := strings.TrimSuffix(class[strings.LastIndexByte(class, '.')+1:], "Connector") == "Postgres"
	if !isPostgres || is("snapshot.mode", "initial_only") || is("slot.drop.on.stop", "true") {
		return ""
	}
	return cmp.Or(strings.TrimSpace(config["slot.name"]), "debezium")
}

// DropSlot stops a connector, and drops its replication slot. It fails before both if another connector has the slot.
func (c Connect) DropSlot(ctx context.Context, name string) (released cutover.Released, _ error) {
	configs, err := c.Configs(ctx)
	if err != nil {
		return released, err
	}
	identity := func(config map[string]string) [3]string {
		return [3]string{SlotOf(config), config["database.hostname"], cmp.Or(config["database.port"], "5432")}
	}
	for _, other := range slices.Sorted(maps.Keys(configs)) {
		if other != name && identity(configs[other]) == identity(configs[name]) {
			return released, fmt.Errorf("connector %s also uses replication slot %s, and would lose changes; "+
				"keep the slot", other, SlotOf(configs[name]))
		}
	}
	if _, err := c.Act(ctx, name, Stop()); err != nil {
		return released, err
	}
	if released, err = c.Release(ctx, name); err != nil {
		return released, fmt.Errorf("%w; connector %s is stopped but not deleted, and its slot retains WAL", err, name)
	}
	return released, nil
}
