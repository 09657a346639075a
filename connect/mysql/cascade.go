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

// cascades finds the tables whose rows the action of a foreign key may have changed. The storage engine
// does that without row events, so only the event of the parent shows it.
//
// The foreign keys come from the server, because the schema history need not have the tables of a chain.
// They can therefore be ahead of the stream, which is harmless if they have only been added since. For those
// that have been removed, see noteForeignKeys.
type cascades struct {
	tables   map[cdc.TableID]*outline // the captured tables and their ancestors, by Catalog.Key
	parents  map[cdc.TableID]*parent  // likewise
	queue    []cdc.TableID            // the tables to read before the next row event
	loadedAt offset                   // the end of the log after the last table was read
}

// outline is a table as the server had it.
type outline struct {
	definition *ddl.Table // nil if the server showed none
	loadedAt   offset     // the end of the log after it was read
	outdated   bool
}

// parent is a table that a foreign key with an action refers to.
type parent struct {
	id         cdc.TableID
	references []reference

	// The rest is for the form of the rows in the last table map event.
	raw      []byte
	columns  []storage
	onDelete []cdc.TableID
	onUpdate []watchedKey
}

// reference is a foreign key with its table.
type reference struct {
	ddl.ForeignKey
	child cdc.TableID
}

// watchedKey is a set of columns whose update changes captured tables.
type watchedKey struct {
	positions []int // nil if they are not known
	affected  []cdc.TableID
}

// logsCascades reports whether the server writes row events for the actions, as MySQL does from 9.6 on.
func (v variables) logsCascades() bool { return v["innodb_native_foreign_keys"] == "OFF" }

// refreshForeignKeys makes tables be read before the next row event.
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
	for i := 0; i < len(g.queue); i++ { // link appends to it
		id := g.queue[i]
		definition, err := s.currentForeignKeys(ctx, id)
		if err != nil {
			return fmt.Errorf("cannot read the foreign keys of %s: %w", id, err)
		}
		s.link(id, definition)
	}
	var err error
	g.loadedAt, err = s.conn.logWritten()
	for _, id := range g.queue {
		g.tables[s.catalog.Key(id)].loadedAt = g.loadedAt
	}
	g.queue = nil
	for _, p := range g.parents {
		p.raw = nil
	}
	return err
}

// currentForeignKeys returns the definition that the server has now, or nil if it shows none.
func (s *stream) currentForeignKeys(ctx context.Context, id cdc.TableID) (*ddl.Table, error) {
	c, err := s.session(ctx)
	if err != nil {
		return nil, err
	}
	create, err := c.showCreate(id)
	switch {
	case isMissing(err), isDenied(err) && s.catalog.Table(id) == nil && s.captures(id): // it may have been dropped
		return nil, nil
	case isTableError(err):
		s.warn(fmt.Sprintf("the task cannot notice rows that the foreign keys of %s delete or change: %v", id, err))
		return nil, nil
	case err != nil:
		return nil, err
	}
	return s.catalog.Outline(create), nil
}

// link replaces the foreign keys of a table. definition may be nil.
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

// reach is a walk along the foreign keys.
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

// afterDelete follows the deletion of a table's rows.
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

// afterUpdate follows an update of these columns, or with nil, of any.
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

// mapParent returns a table as a parent, or nil if it is none. raw has the columns of its table map event.
func (s *stream) mapParent(id cdc.TableID, raw []byte) *parent {
	p := s.cascades.parents[s.catalog.Key(id)]
	if p == nil || bytes.Equal(p.raw, raw) {
		return p
	}
	p.raw = bytes.Clone(raw)
	p.columns, _ = parseStorage(&buffer{data: p.raw}) // without them, each update counts
	deletion := s.newCascadeWalk()
	deletion.afterDelete(id)
	p.onDelete = deletion.affected
	p.onUpdate = nil
	definition := s.catalog.Table(id)
	if definition == nil {
		definition = s.cascades.tables[s.catalog.Key(id)].definition
	}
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

// positions returns where a row event has these columns, or nil. definition may be nil.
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

// noteCascades reports the tables that a row event of a parent may have changed. b is at the number of columns.
func (s *stream) noteCascades(p *parent, e event, op cdc.Op, b buffer) {
	var affected []cdc.TableID
	switch op {
	case cdc.Delete:
		affected = p.onDelete
	case cdc.Update:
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

// updatesColumns reports whether an update event gives a row another value in one of these columns.
func updatesColumns(b buffer, columns []storage, positions []int) bool {
	bitmapBytes := (int(b.packed()) + 7) / 8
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

// noteForeignKeys handles a change to a table. Foreign keys that were read after it lack those that it removes or
// renames, whose actions have then gone unnoticed.
func (s *stream) noteForeignKeys(c ddl.Change) {
	const cause = "the action of a foreign key that has been changed since"
	g := &s.cascades
	isAhead := func(loadedAt offset) bool {
		order, sameSeries := s.read.compare(loadedAt)
		return sameSeries && order <= 0
	}
	if o := g.tables[s.catalog.Key(c.Altered)]; o != nil && c.DropsConstraint && isAhead(o.loadedAt) {
		s.markStaleWithDescendants(c.Altered, cause)
	}
	movesColumns := c.Kind == ddl.Unknown // of a table that only the server defines
	if isAhead(g.loadedAt) && (c.Previous.Name != "" || c.Kind == ddl.Drop || movesColumns) {
		for _, id := range slices.Concat(s.descendants(c.ID), s.descendants(c.Altered)) {
			s.markStale(id, cause)
		}
	}

	for _, id := range []cdc.TableID{c.ID, c.Previous, c.Altered} {
		p := g.parents[s.catalog.Key(id)]
		if p != nil || g.tables[s.catalog.Key(id)] != nil || id.Name != "" && s.captures(id) {
			s.refreshForeignKeys(id)
		}
		if p != nil { // they follow its name and those of its columns
			for _, ref := range p.references {
				s.refreshForeignKeys(ref.child)
			}
		}
	}
}

// isMissing reports whether a statement failed because its table does not exist.
func isMissing(err error) bool { return hasCode(err, mysql.ER_NO_SUCH_TABLE, mysql.ER_BAD_DB_ERROR) }
