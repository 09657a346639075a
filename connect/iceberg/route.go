package iceberg

import (
	"context"
	"fmt"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
)

// A router selects the tables of a record, in one of three ways. Without a route field, every configured table gets the
// record. With a route field, the tables whose route-regex matches the field's value get it. In dynamic routing, the
// record names its table: if the route field is "to", {"to":"db.eu"} goes to db.eu.
//
// In upsert mode, upsertTask.route adds rules for deletes, which may lack the route field.
type router struct {
	field   []string // the path of the route field, or nil
	dynamic bool     // records name their tables
	static  []*table // the configured tables; empty in dynamic routing
	matched []*table // reused for each record
}

// isDynamic reports whether the tables are known only from the records. That also holds for a name format such as
// "lake.${source.table}", which needs no route field. A name format requires upsert mode, so upsertTask.route applies
// it.
func isDynamic(cfg connect.Config) bool {
	return cfg.Bool(dynamicProperty) || cfg.String(nameFormatProperty) != ""
}

// broadcasts reports whether every table gets every record.
func (r *router) broadcasts() bool { return r.field == nil && !r.dynamic }

func newRouter(cfg connect.Config) router {
	r := router{dynamic: isDynamic(cfg)}
	if field := cfg.String(routeFieldProperty); field != "" {
		r.field = strings.Split(field, ".")
	}
	return r
}

// route returns the tables of a record. The slice is valid until the next call.
func (s *sink) route(ctx context.Context, r *connect.SinkRecord) ([]*table, error) {
	if s.upserts != nil {
		return s.upserts.route(ctx, r)
	}
	router := &s.router
	if router.field == nil {
		return router.static, nil
	}
	// A tombstone has no route field, but is no error. It adds no row, and checkTombstone judges it.
	if r.Value == nil {
		return nil, nil
	}
	value := fieldAt(r.Value, router.field)
	if value == nil {
		return nil, badRecord(fmt.Errorf("route field %q is missing or null", strings.Join(router.field, ".")))
	}
	return s.tablesFor(ctx, convert.ToString(value))
}

// tablesFor returns the tables for a value of the route field.
func (s *sink) tablesFor(ctx context.Context, value string) ([]*table, error) {
	router := &s.router
	router.matched = router.matched[:0]
	if router.dynamic {
		t, err := s.table(ctx, strings.ToLower(value))
		if err != nil {
			return nil, err
		}
		router.matched = append(router.matched, t)
	}
	for _, t := range router.static {
		if t.matchesRoute(value) {
			router.matched = append(router.matched, t)
		}
	}
	// A value that matches no table is a way to filter records, so it is only counted.
	if len(router.matched) == 0 {
		s.unrouted++
	}
	return router.matched, nil
}

func (t *table) matchesRoute(value string) bool {
	return t.settings.routeRegex != nil && t.settings.routeRegex.MatchString(value)
}

// fieldAt returns the value at a path through structs and maps, or nil.
func fieldAt(value any, path []string) any {
	for _, name := range path {
		switch v := value.(type) {
		case *connect.Struct:
			value = v.Get(name)
		case connect.Map:
			value, _ = v.Get(name)
		default:
			return nil
		}
	}
	return value
}
