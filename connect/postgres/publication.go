package postgres

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

// Selecting a table in table.include.list does not guarantee that its changes arrive. The publication may lack the
// table. Or the table orders is partitioned, the server sends its changes under the name orders_2024, and the filter
// drops them. Neither case causes an error, so this file models the server's rules and reports such tables, with the
// statements that fix them.

// publication predicts which changes the server sends, and under which table's name.
type publication struct {
	member      func(tableInfo) bool
	viaRoot     bool
	tables      map[uint32]tableInfo
	descendants map[uint32][]tableInfo // by ancestor; without partitioned tables, which hold no rows
}

func newPublication(tables []tableInfo, member func(tableInfo) bool, viaRoot bool) *publication {
	p := &publication{member, viaRoot, map[uint32]tableInfo{}, map[uint32][]tableInfo{}}
	for _, t := range tables {
		p.tables[t.oid] = t
	}
	for _, t := range tables {
		for _, ancestor := range p.ancestors(t) {
			if !t.partitioned {
				p.descendants[ancestor.oid] = append(p.descendants[ancestor.oid], t)
			}
		}
	}
	return p
}

// ancestors returns a table's ancestors, the nearest first.
func (p *publication) ancestors(t tableInfo) (list []tableInfo) {
	for queue := slices.Clone(t.parents); len(queue) > 0; queue = queue[1:] {
		parent, ok := p.tables[queue[0]]
		if ok && !slices.ContainsFunc(list, func(a tableInfo) bool { return a.oid == parent.oid }) {
			list = append(list, parent)
			queue = append(queue, parent.parents...)
		}
	}
	return list
}

// sentAs reports whether the server sends the changes of t, and returns the table under whose name it does so. With
// publish_via_partition_root, that is the topmost published ancestor.
func (p *publication) sentAs(t tableInfo) (name tableInfo, sent bool) {
	name = t
	sent = p.member(t)
	for _, ancestor := range p.ancestors(t) {
		if t.partition && p.member(ancestor) {
			sent = true
			if p.viaRoot {
				name = ancestor
			}
		}
	}
	return name, sent
}

// covers reports whether the stream has all changes of a table, under any name.
func (p *publication) covers(t tableInfo) bool {
	if _, sent := p.sentAs(t); sent || !t.partitioned || len(p.descendants[t.oid]) == 0 {
		return sent
	}
	return !slices.ContainsFunc(p.descendants[t.oid], func(leaf tableInfo) bool { return !p.covers(leaf) })
}

// coverage warns about the changes that an existing publication does not send.
func (r *review) coverage(p *publication) {
	if !r.server.publication {
		return
	}
	name := quote(r.publication)
	unsent := "changes"
	// A second publication still sends the inserts; see inserts.go.
	if r.server.sendsInserts {
		unsent = "earlier rows, updates and deletes"
	}
	r.perTable(true, "publication.name",
		"publication "+name+" lacks captured tables, so their "+unsent+" are not sent; exclude them, or run",
		func(t tableInfo) string {
			return when(r.wanted(t) && !p.covers(t), r.addTableSQL(p, t))
		})
	if slices.ContainsFunc([]cdc.Op{cdc.Create, cdc.Update, cdc.Delete, cdc.Truncate}, func(op cdc.Op) bool {
		return !r.Skips(op) && !slices.Contains([]cdc.Op(r.server.operations), op)
	}) {
		r.problems = append(r.problems, connect.Problem{
			Property: "publication.name",
			Warning:  true,
			Message: "publication " + name +
				" does not send all operations; add the others to skipped.operations, or run: ALTER PUBLICATION " +
				name +
				" SET (publish = 'insert, update, delete, truncate');",
		})
	}
}

// addTableSQL returns the statements that publish a table without making its UPDATE and DELETE fail.
func (r *review) addTableSQL(p *publication, t tableInfo) string {
	add := "ALTER PUBLICATION " + quote(r.publication) + " ADD TABLE " + publishedName(t) + ";"
	if named, isExcepted := p.tables[r.server.excepted[t.oid]]; isExcepted {
		t = named // all its partitions become published, so each needs its remedy
		add = sqlComment(r.removeExceptStep(named))
	}
	remedies, complete := r.remedies(p, t)
	if !complete {
		return remedies
	}
	remedies = strings.TrimSpace(remedies + " " + r.rootRemedy(p, t))
	return when(remedies != "", remedies+" ") + add
}

// removeExceptStep returns the instruction that publishes a table that EXCEPT names. It is no complete statement,
// because PostgreSQL can only replace the whole list: the statement for one table would undo that for another.
func (r *review) removeExceptStep(named tableInfo) string {
	return fmt.Sprintf("remove %s from the EXCEPT list with ALTER PUBLICATION %s SET ALL TABLES EXCEPT (...)",
		named.id, quote(r.publication))
}

// families reports the captured tables whose changes the stream has under the name of a partition,
// a partitioned table or an inheriting table that is not captured.
func (r *review) families(p *publication) {
	reported := 0
	for _, t := range r.server.tables {
		if !r.captures(t.id) || reported == maxListed {
			continue
		}
		// Find the tables that hold the rows of t, and check under which name each is sent.
		holders := p.descendants[t.oid]
		if !t.partitioned {
			holders = append(slices.Clip(holders), t)
		}
		var dropped []tableInfo
		for _, holder := range holders {
			if name, sent := p.sentAs(holder); !r.captures(name.id) && (sent || t.inherited) {
				dropped = append(dropped, name)
			}
		}
		all := len(dropped) == len(holders)
		// Excluding some partitions explicitly is taken as deliberate. Losing all of them is always reported.
		if !all {
			dropped = slices.DeleteFunc(dropped, func(d tableInfo) bool {
				return r.Tables.Exclude.Match(d.id.String())
			})
		}
		if len(dropped) == 0 {
			continue
		}
		reported++
		// An error would also stop the other tables of a connector that is already in use.
		r.problems = append(r.problems, connect.Problem{
			Property: "table.include.list", Warning: !all || r.server.slot.exists,
			Message: lostChanges(t.id, dropped[0].id) + r.familyFix(p, t, dropped[0]),
		})
	}
}

func lostChanges(captured, sentAs cdc.TableID) string {
	return fmt.Sprintf(
		"changes of %s are not captured, because the server sends them as changes of %s; capture that table too",
		captured, sentAs)
}

// familyFix returns the alternative to capturing the table under whose name the changes are sent.
func (r *review) familyFix(p *publication, t, sentAs tableInfo) string {
	viaRoot := !slices.ContainsFunc(p.ancestors(t), func(a tableInfo) bool { return a.oid == sentAs.oid })
	alter := "ALTER PUBLICATION " + quote(r.publication)
	switch {
	case t.inherited:
		return ""
	case !r.server.publication:
		return fmt.Sprintf(", or set publish.via.partition.root=%t", viaRoot)
	}
	return ", or run: " + when(viaRoot && !p.member(t), r.addTableSQL(p, t)+" ") +
		fmt.Sprintf("%s SET (publish_via_partition_root = %t);", alter, viaRoot)
}

// checkDropped is called when the stream drops a change of an uncaptured table. It warns if that table is a partition
// or an ancestor of a captured table, because validation cannot know partitions that are created later. Each table is
// checked once.
func (s *stream) checkDropped(ctx context.Context, sent relation) error {
	oid := sent.oid
	id := sent.id
	if s.checked[oid] || s.Tables.Exclude.Match(id.String()) {
		return nil
	}
	s.checked[oid] = true
	return s.with(ctx, func(conn *pgx.Conn) error {
		if err := s.awaitCatalog(ctx, conn, oid); err != nil {
			return err
		}
		var relative cdc.TableID
		rows, _ := conn.Query(ctx, `SELECT nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
			WHERE c.oid <> $1::oid AND c.oid IN (SELECT relid FROM pg_partition_ancestors($1::oid) UNION SELECT relid FROM pg_partition_tree($1::oid))`, oid) // ForEachRow returns the error
		_, err := pgx.ForEachRow(rows, []any{&relative.Namespace, &relative.Name}, func() error {
			if s.captures(relative) {
				s.warn(lostChanges(relative, id) + ", or change the publication's publish_via_partition_root")
			}
			return nil
		})
		return err
	})
}
