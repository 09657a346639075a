package postgres

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
)

// In Debezium, all connectors without publication.name share dbz_publication, so the tables of one connector can
// displace those of another. Here a new slot gets its own publication.
//
// A slot can never change its publication, because the server looks the publication up as of each change. A slot has its
// own publication if one with that name exists, and the task creates it before the slot. The offset names it only for
// `ottla connect move`, because Debezium would not find it.

// ownSuffix follows the slot's name in the name of its own publication.
const ownSuffix = "_ottla_tables"

// ownPublicationQuery reports whether publication $1 and slot $2 exist.
const ownPublicationQuery = `SELECT EXISTS (SELECT FROM pg_publication WHERE pubname = $1),
	EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $2)`

func (s *settings) ownPublication() string { return withSuffix(s.slot, ownSuffix) }

// choosePublication sets s.publication if the configuration names none. A connector with an offset is not new even if
// its slot is missing, because the slot may return, as after a failover.
func (s *settings) choosePublication(ctx context.Context, c *catalog, hasOffset bool) error {
	if s.cfg.IsSet("publication.name") || !s.streams() {
		return nil
	}
	return c.with(ctx, func(conn *pgx.Conn) error {
		var isOwn, hasSlot bool
		err := conn.QueryRow(ctx, ownPublicationQuery, s.ownPublication(), s.slot).Scan(&isOwn, &hasSlot)
		if err == nil && !isOwn && !hasSlot && !hasOffset {
			var shared server
			err = shared.readNow(ctx, conn, s)
			isOwn = err == nil && s.wantsOwnPublication(&shared)
		}
		if isOwn {
			s.publication = s.ownPublication()
			s.chosenPublication = s.publication
		}
		return err
	})
}

// wantsOwnPublication decides for a new slot. srv has Debezium's publication, which stays in use if an administrator
// may have prepared it for this connector.
func (s *settings) wantsOwnPublication(srv *server) bool {
	mode := s.cfg.String(autocreateProperty)
	// In these modes, the user's statements fill the publication and name it.
	if mode == "disabled" || mode == "no_tables" {
		return false
	}
	if !srv.publication {
		return true
	}
	// A new publication would send the rows, columns and operations that this one holds back, or use other topics.
	isCustomized := srv.operations != "cudt" || srv.viaRoot != s.cfg.Bool("publish.via.partition.root")
	for _, entry := range srv.listed {
		isCustomized = isCustomized || entry.hasColumns || entry.hasFilter
	}
	isForeign := func(t tableInfo) bool { return s.captures(t.id) && !t.owned }
	mayCreate := !srv.standby && srv.creates && (mode == "filtered" || srv.superuser) &&
		!slices.ContainsFunc(srv.tables, isForeign)
	// No connector removes tables from a publication for all tables.
	return mayCreate && !isCustomized && !srv.allTables && (mode == "filtered" || srv.hasOtherSlots)
}
