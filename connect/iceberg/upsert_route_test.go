package iceberg

import (
	"errors"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/cleanup"
)

// openRouted routes by the field "to", from a topic that is compacted or not.
func (r *rig) openRouted(compacted bool, changes ...string) *testSink {
	routing := []string{tablesProperty + "=", dynamicProperty + "=true", routeFieldProperty + "=to"}
	s := r.openUpserts(append(routing, changes...)...)
	s.catalog = listingCatalog{s.catalog}
	s.upserts.compaction["in"] = cleanup.Config{Compacts: compacted, ReadAt: time.Now().Add(time.Hour)}
	return s
}

func newRoutedTable(t *testing.T) *capturedTable {
	return newCapturedTable(t, requiredField("id", connect.TypeInt32), requiredField("to", connect.TypeString))
}

func TestRowLeavesItsFormerTable(t *testing.T) {
	t.Run("although only one table was committed before a crash", func(t *testing.T) {
		for failing := range 2 {
			r := newRig(t)
			table := newRoutedTable(t)
			s := r.openRouted(false)
			s.write(table.event("c", int32(1), "db.eu"), table.event("c", int32(2), "db.us"))
			moves := []*connect.SinkRecord{table.event("u", int32(1), "db.us"), table.event("u", int32(2), "db.eu")}
			must(t, s.send(moves...))
			commits := 0
			r.catalog.Intercept = func(commit func() error) error {
				commits++
				if commits == failing+1 {
					return errors.New("access denied")
				}
				return commit()
			}
			wantError(t, s.Commit(t.Context()), "access denied")
			r.openRouted(false).write(moves...)
			r.wantLive("db.eu", "[2 db.eu]")
			r.wantLive("db.us", "[1 db.us]")
		}
	})
	t.Run("for no table", func(t *testing.T) {
		r := newRig(t)
		table := newRoutedTable(t)
		s := r.openUpserts(routeFieldProperty+"=after.to", "iceberg.table.db.t.route-regex=open")
		s.write(table.event("c", int32(1), "open"), table.event("c", int32(2), "open"), table.event("u", int32(1), "x"))
		r.wantLive("db.t", "[2 open]")
	})
	t.Run("and a late change does not bring it back", func(t *testing.T) {
		r := newRig(t)
		table := newRoutedTable(t)
		first := table.event("c", int32(2), "db.eu")
		late := table.record("c", int32(1), "db.eu")
		late.Partition = 1
		table.clock++
		r.openRouted(false).write(first, table.event("u", int32(1), "db.us"), table.next(late))
		r.wantLive("db.eu", "[2 db.eu]")
		r.wantLive("db.us", "[1 db.us]")
	})
	t.Run("unless it is that of another source table", func(t *testing.T) {
		r := newRig(t)
		table := newRoutedTable(t)
		s := r.openRouted(false)
		s.write(table.event("c", int32(1), "db.eu"))
		table.name = "other"
		s.write(table.event("c", int32(1), "db.us"))
		r.wantLive("db.eu", "[1 db.eu]")
	})
}

func TestRouteChangeOfPlainRecords(t *testing.T) {
	const property = "iceberg.tables.route-change"
	records := newFeed(t).json(`1 => {"to":"db.eu"}`, `1 => {"to":"db.us"}`)
	wantError(t, newRig(t).openRouted(false).send(records...), property)

	r := newRig(t)
	r.openRouted(true).write(records...)
	r.wantLive("db.eu")

	r = newRig(t)
	r.openRouted(false, property+"=move").write(records...)
	r.wantLive("db.eu")

	r = newRig(t)
	r.openRouted(true, property+"=keep").write(records...)
	r.wantLive("db.eu", "[1 db.eu]")
	r.wantLive("db.us", "[1 db.us]")
}
