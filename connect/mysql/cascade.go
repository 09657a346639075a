package mysql

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

// cascades finds the captured tables whose rows a foreign key action may have changed.
//
// Say order_items references orders with ON DELETE CASCADE, and an order is deleted. InnoDB deletes its items too, but
// the binary log has a row event only for the order, so the topic of order_items would keep the items for ever. The
// stream therefore keeps a graph of the foreign keys. At a delete or update in a parent table, captured or not, it
// marks the affected descendants as stale, and cdc.Repairs reads them again.
//
// The foreign keys are read from the server, because the schema history need not contain every table of a chain. They
// can therefore be newer than the stream's position. A foreign key that was added since causes at most a needless
// repair. noteForeignKeys handles a foreign key that was removed since.
type cascades struct {
	tables   map[cdc.TableID]*outline // the captured tables and their ancestors, by Catalog.Key
	parents  map[cdc.TableID]*parent  // the referenced tables, by Catalog.Key
	queue    []cdc.TableID            // the tables to read before the next row event
	loadedAt offset                   // the end of the log after the last table was read
}

// outline holds the column names and foreign keys of a table, as they were last read from the server.
type outline struct {
	definition *ddl.Table // nil if the table is missing or cannot be read
	loadedAt   offset     // the end of the binary log just after the table was read
	outdated   bool       // the table is in cascades.queue
}

// parent is a table that a foreign key with an action refers to.
type parent struct {
	id         cdc.TableID
	references []reference

	// mapParent derives the remaining fields from the table's last table map event.
	raw      []byte // the event's column types; nil makes mapParent derive the fields again
	columns  []storage
	onDelete []cdc.TableID // the captured tables that a delete can change
	onUpdate []watchedKey
}

// reference is a foreign key together with the child table that declares it.
type reference struct {
	ddl.ForeignKey
	child cdc.TableID
}

// watchedKey is a set of columns whose update changes captured tables.
type watchedKey struct {
	positions []int // of the columns in a row event; nil if they are not known
	affected  []cdc.TableID
}

// logsCascades reports whether the server writes row events for the actions, as MySQL does from 9.6 on.
func (v variables) logsCascades() bool { return v["innodb_native_foreign_keys"] == "OFF" }

// refreshForeignKeys queues tables, so that loadCascades reads their foreign keys before the next row event.
func (s *stream) refreshForeignKeys(ids ...cdc.TableID) {
	if s.variables.logsCascades() || s.cfg.String(divergenceProperty) == "ignore" {
		return
	}
	g := &s.cascades
	for _, id := range ids {
		switch o := g.tables[s.catalog.Key(id)]; {
		case o == nil:
			g.tables[s.catalog.Key(id)] = &outline{outdated: true}
		case o.outdated:
			continue
		default:
			o.outdated = true
		}
		g.queue = append(g.queue, id)
	}
}

// loadCascades reads the tables that are outdated, and their ancestors.
func (s *stream) loadCascades(ctx context.Context) error {
	g := &s.cascades
	if len(g.queue) == 0 {
		return nil
	}
	// The queue grows during the loop, because link appends the parents that it has not seen before.
	for i := 0; i < len(g.queue); i++ {
		id := g.queue[i]
		definition, err := s.currentForeignKeys(ctx, id)
		if err != nil {
			return fmt.Errorf("cannot read the foreign keys of %s: %w", id, err)
		}
		s.link(id, definition)
	}

	// The foreign keys may reflect any statement up to the present end of the log. noteForeignKeys needs that bound.
	var err error
	g.loadedAt, err = s.conn.logWritten()
	for _, id := range g.queue {
		g.tables[s.catalog.Key(id)].loadedAt = g.loadedAt
	}
	g.queue = nil

	// The graph has changed, so the affected tables of every parent must be computed again.
	for _, p := range g.parents {
		p.raw = nil
	}
	return err
}

// currentForeignKeys reads a table's current column names and foreign keys from the server. It returns nil if the table
// is missing or cannot be read.
func (s *stream) currentForeignKeys(ctx context.Context, id cdc.TableID) (*ddl.Table, error) {
	c, err := s.session(ctx)
	if err != nil {
		return nil, err
	}
	create, err := c.showCreate(id)
	switch {
	case isMissing(err), isDenied(err) && s.catalog.Table(id) == nil && s.captures(id):
		// The server does not reveal whether a table exists to a user without privileges on it. So a denial for a
		// captured table that the catalog lacks may only mean that the table was dropped.
		return nil, nil
	case isTableError(err):
		s.warn(fmt.Sprintf("the task cannot notice rows that the foreign keys of %s delete or change: %v", id, err))
		return nil, nil
	case err != nil:
		return nil, err
	}
	return s.catalog.Outline(create), nil
}

// link replaces the edges from a child table to its parents with the foreign keys of definition, which may be nil.
func (s *stream) link(child cdc.TableID, definition *ddl.Table) {
	g := &s.cascades
	o := g.tables[s.catalog.Key(child)]
	for _, key := range actions(o.definition) {
		p := g.parents[s.catalog.Key(key.Parent)]
		p.references = slices.DeleteFunc(p.references, func(ref reference) bool { return ref.child == child })
	}
	o.definition = definition
	o.outdated = false
	for _, key := range actions(definition) {
		name := s.catalog.Key(key.Parent)
		if g.parents[name] == nil {
			g.parents[name] = &parent{id: key.Parent}
		}
		g.parents[name].references = append(g.parents[name].references, reference{key, child})
		// The parent can be the child of another table in turn.
		if g.tables[name] == nil {
			s.refreshForeignKeys(key.Parent)
		}
	}
}

// actions returns the foreign keys of a table that change its rows. definition may be nil.
func actions(definition *ddl.Table) []ddl.ForeignKey {
	if definition == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(definition.ForeignKeys), func(key ddl.ForeignKey) bool {
		return key.OnDelete == ddl.Restrict && key.OnUpdate == ddl.Restrict
	})
}

// cascadeWalk traverses the foreign keys from parents to children, and collects the captured tables that a change can
// affect. visited and deleted end the traversal where foreign keys form a cycle.
type cascadeWalk struct {
	*stream
	visited  map[*reference]bool
	deleted  map[cdc.TableID]bool
	affected []cdc.TableID // the captured tables
}

func (s *stream) newCascadeWalk() *cascadeWalk {
	return &cascadeWalk{stream: s, visited: map[*reference]bool{}, deleted: map[cdc.TableID]bool{}}
}

func (r *cascadeWalk) references(id cdc.TableID) []reference {
	if p := r.cascades.parents[r.catalog.Key(id)]; p != nil {
		return p.references
	}
	return nil
}

// afterDelete visits the tables that deleting rows of a table can change.
func (r *cascadeWalk) afterDelete(id cdc.TableID) {
	if r.deleted[id] {
		return
	}
	r.deleted[id] = true
	for _, ref := range r.references(id) {
		switch ref.OnDelete {
		case ddl.Cascade:
			r.note(ref.child)
			r.afterDelete(ref.child)
		case ddl.SetValue:
			r.note(ref.child)
			r.afterUpdate(ref.child, ref.Columns)
		case ddl.Restrict:
		}
	}
}

// afterUpdate visits the tables that updating these columns of a table can change. nil stands for all columns.
func (r *cascadeWalk) afterUpdate(id cdc.TableID, columns []string) {
	isUpdated := func(name string) bool {
		return columns == nil || slices.ContainsFunc(columns, func(c string) bool { return strings.EqualFold(c, name) })
	}
	references := r.references(id)
	for i := range references {
		ref := &references[i]
		if ref.OnUpdate != ddl.Restrict && !r.visited[ref] && slices.ContainsFunc(ref.ParentColumns, isUpdated) {
			r.visited[ref] = true
			r.note(ref.child)
			r.afterUpdate(ref.child, ref.Columns)
		}
	}
}

func (r *cascadeWalk) note(id cdc.TableID) {
	if r.captures(id) && !slices.Contains(r.affected, id) {
		r.affected = append(r.affected, id)
	}
}

// descendants returns the captured tables that any change to a table's rows can affect.
func (s *stream) descendants(id cdc.TableID) []cdc.TableID {
	r := s.newCascadeWalk()
	r.afterDelete(id)
	r.afterUpdate(id, nil)
	return r.affected
}

// mapParent prepares the table of a table map event for noteCascades. It returns nil if no foreign key with an action
// refers to the table. raw is the part of the event that describes the columns.
func (s *stream) mapParent(id cdc.TableID, raw []byte) *parent {
	p := s.cascades.parents[s.catalog.Key(id)]
	if p == nil || bytes.Equal(p.raw, raw) {
		return p
	}
	p.raw = bytes.Clone(raw)
	// After an error the columns cannot be located in a row, so every update counts as a change of the key.
	p.columns, _ = parseStorage(&buffer{data: p.raw})
	deletion := s.newCascadeWalk()
	deletion.afterDelete(id)
	p.onDelete = deletion.affected
	p.onUpdate = nil

	// Prefer the catalog's definition for the column positions, because it is valid at the stream's position.
	definition := s.catalog.Table(id)
	if definition == nil {
		definition = s.cascades.tables[s.catalog.Key(id)].definition
	}

	// Watch each distinct list of referenced columns once, however many foreign keys share it.
	var seen [][]string
	for _, ref := range p.references {
		isSeen := slices.ContainsFunc(seen, func(names []string) bool { return slices.Equal(names, ref.ParentColumns) })
		if ref.OnUpdate == ddl.Restrict || isSeen {
			continue
		}
		seen = append(seen, ref.ParentColumns)
		update := s.newCascadeWalk()
		update.afterUpdate(id, ref.ParentColumns)
		p.onUpdate = append(p.onUpdate, watchedKey{p.positions(definition, ref.ParentColumns), update.affected})
	}
	return p
}

// positions returns the indexes of the named columns in a row event, or nil if they cannot be determined. definition
// may be nil.
func (p *parent) positions(definition *ddl.Table, names []string) (positions []int) {
	if definition == nil || len(definition.Columns) > len(p.columns) {
		return nil
	}
	for _, name := range names {
		positions = append(positions, definition.Index(name))
	}
	if slices.Contains(positions, -1) {
		return nil
	}
	return positions
}

// noteCascades marks as stale the tables that a row event of a parent may have changed. b must be positioned at the
// event's column count.
func (s *stream) noteCascades(p *parent, e event, op cdc.Op, b buffer) {
	var affected []cdc.TableID
	switch op {
	case cdc.Delete:
		affected = p.onDelete
	case cdc.Update:
		// Most updates leave the referenced columns alone, and must not cause a repair. Where the old and new values
		// cannot be compared, assume that they differ.
		for _, key := range p.onUpdate {
			if key.positions == nil || e.kind == eventPartialUpdate || updatesColumns(b, p.columns, key.positions) {
				affected = append(affected, key.affected...)
			}
		}
	default:
	}
	for _, id := range affected {
		s.markStale(id, "the action of a foreign key after a change to "+p.id.String())
	}
}

// updatesColumns reports whether an update event changes the value at one of the positions in any row. It also returns
// true if the event cannot be decoded.
func updatesColumns(b buffer, columns []storage, positions []int) bool {
	bitmapBytes := (int(b.packed()) + 7) / 8
	// The two bitmaps list the columns that are present in the before image and in the after image.
	first := b.bytes(bitmapBytes)
	second := b.bytes(bitmapBytes)
	before := make([][]byte, len(columns))
	after := make([][]byte, len(columns))
	for len(b.data) > 0 {
		left := len(b.data)
		splitRow(&b, columns, first, before)
		splitRow(&b, columns, second, after)
		if b.err != nil || len(b.data) == left {
			return true
		}
		for _, i := range positions {
			same := isSet(first, i) && (before[i] == nil) == (after[i] == nil) && bytes.Equal(before[i], after[i])
			if isSet(second, i) && !same {
				return true
			}
		}
	}
	return false
}

// splitRow reads a row image into the stored bytes of its values. NULL and an absent column are nil.
func splitRow(b *buffer, columns []storage, present []byte, values [][]byte) {
	nulls := readNulls(b, len(columns), present)
	n := 0
	for i, s := range columns {
		values[i] = nil
		if !isSet(present, i) {
			continue
		}
		if !isSet(nulls, n) {
			values[i] = s.read(b)
		}
		n++
	}
}

// noteForeignKeys updates the graph after a DDL statement, and accounts for actions that the stream may have missed.
//
// Say a parent row is deleted while the task is stopped, and the foreign key is dropped afterwards. The restarted task
// finds no foreign key on the server, so it passes the delete without noticing the cascade. When it reaches the
// statement that dropped the foreign key, it must mark the child as stale.
func (s *stream) noteForeignKeys(c ddl.Change) {
	const cause = "the action of a foreign key that has been changed since"
	g := &s.cascades
	// isAhead reports whether foreign keys that were read at loadedAt may already reflect this statement.
	isAhead := func(loadedAt offset) bool {
		order, sameSeries := s.read.compare(loadedAt)
		return sameSeries && order <= 0
	}
	if o := g.tables[s.catalog.Key(c.Altered)]; o != nil && c.DropsConstraint && isAhead(o.loadedAt) {
		s.markStaleWithDescendants(c.Altered, cause)
	}

	// Earlier events of a parent can also have been missed if they had another table name than the graph, or other
	// column positions.
	movesColumns := c.Kind == ddl.Unknown // the catalog lacks the table, so its positions came from the server
	if isAhead(g.loadedAt) && (c.Previous.Name != "" || c.Kind == ddl.Drop || movesColumns) {
		for _, id := range slices.Concat(s.descendants(c.ID), s.descendants(c.Altered)) {
			s.markStale(id, cause)
		}
	}

	// Reload the statement's tables if they are captured or part of the graph.
	for _, id := range []cdc.TableID{c.ID, c.Previous, c.Altered} {
		p := g.parents[s.catalog.Key(id)]
		if p != nil || g.tables[s.catalog.Key(id)] != nil || id.Name != "" && s.captures(id) {
			s.refreshForeignKeys(id)
		}
		// The foreign keys of the children contain the names of the parent and its columns, which may have changed.
		if p != nil {
			for _, ref := range p.references {
				s.refreshForeignKeys(ref.child)
			}
		}
	}
}

// isMissing reports whether a statement failed because its table does not exist.
func isMissing(err error) bool { return hasCode(err, mysql.ER_NO_SUCH_TABLE, mysql.ER_BAD_DB_ERROR) }
