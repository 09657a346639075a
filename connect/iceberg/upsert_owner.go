package iceberg

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	rowchange "ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/keyindex"
)

// Several source tables, such as the shards orders_1 and orders_2, can share one Iceberg table. A TRUNCATE of orders_1
// must then delete only its own rows. And if both have a row with id 7, one overwrites the other, which the user must
// be told. Both cases need the owner of a row: the source table that wrote it last. rowchange.Writers has the rules.
//
// A row does not store its owner, so the task reads the table's records from Kafka again when it first needs an owner:
// at a truncation, or when an insert or a snapshot finds an existing row. Inserts into shards with distinct keys never
// cause that.

// owners has the source that has last written each key.
type owners struct {
	keys     *keyindex.Map // key → the time of the change, and an index of tables
	tables   []rowchange.TableID
	loaded   bool
	complete bool // Kafka still had all records of the table

	// foreign caches the states that other connectors have stored in the table. They were parsed from the version
	// foreignOf.
	foreign   []upsertState
	foreignOf *iceberg.Table
}

// An overwrite is a row that another source has replaced since the last commit.
type overwrite struct{ owner, writer rowchange.TableID }

func (o *owners) get(key []byte) (_ rowchange.TableID, at int64, found bool, err error) {
	data, found, err := o.keys.Get(key)
	if !found || err != nil {
		return rowchange.TableID{}, 0, false, err
	}
	at, size := binary.Varint(data)
	index, _ := binary.Uvarint(data[size:])
	return o.tables[index], at, true, nil
}

func (o *owners) set(key []byte, c *change) error {
	index := slices.Index(o.tables, c.source.TableID())
	if index < 0 {
		index = len(o.tables)
		o.tables = append(o.tables, c.source.TableID())
	}
	return o.keys.Set(key, binary.AppendUvarint(binary.AppendVarint(nil, c.time), uint64(index)))
}

func (o *owners) reset() error {
	*o = owners{keys: o.keys}
	return o.keys.Clear()
}

// writersFor returns the sources of the table, for an event of id. A state that was stored without Writers has only
// Source, which shows whether there are others.
func (s *upsertState) writersFor(id rowchange.TableID) *rowchange.Writers {
	if len(s.Writers.Tables) == 0 && s.sourceWith(id) == severalSources {
		s.Writers.More = true
	}
	return &s.Writers
}

// foreignSource returns a source table other than id whose rows another connector has written to the table.
func (u *upserter) foreignSource(id rowchange.TableID) (_ rowchange.TableID, found bool) {
	o := &u.owners
	if meta := u.table.meta; meta != o.foreignOf {
		o.foreignOf = meta
		o.foreign = nil
		for property, text := range meta.Metadata.Properties {
			var other upsertState
			isForeign := strings.HasPrefix(property, statePrefix) && property != u.stateProperty()
			if isForeign && json.Unmarshal([]byte(text), &other) == nil {
				o.foreign = append(o.foreign, other)
			}
		}
	}
	for i := range o.foreign {
		other := &o.foreign[i]
		for _, w := range other.Writers.Tables {
			if w.TableID != id {
				return w.TableID, true
			}
		}
		// The state may show that there are other source tables without listing them.
		if other.writersFor(id).HasOthers(id) {
			return rowchange.TableID{Table: other.Source}, true
		}
	}
	return rowchange.TableID{}, false
}

// loadOwners finds the owners by reading the table's committed and staged records again. It does so once; claim keeps
// the owners current afterwards.
func (u *upserter) loadOwners(ctx context.Context) error {
	o := &u.owners
	t := u.table
	worker, canReread := u.task.sink.task.(connect.Rereader)
	if o.loaded || !canReread {
		return nil
	}
	o.complete = true
	for key, m := range t.nextOffsets().Partitions {
		tp := partitionOfKey(key)
		p := u.task.sink.resumed[tp]
		src := t.assigned[tp]
		// A topic that the task does not read may have been deleted or created again.
		if isRead := (p != nil && p.key == key) || (src != nil && src.key == key); !isRead {
			o.complete = false
			continue
		}
		logStart, err := worker.Reread(ctx, tp, m.From, m.Next, func(r *connect.SinkRecord) error {
			return u.recallOwner(ctx, r)
		})
		if err != nil {
			return fmt.Errorf("cannot read %s again to find the sources of the rows: %w", tp, err)
		}
		o.complete = o.complete && logStart <= m.From
	}
	o.loaded = true
	return nil
}

func (u *upserter) recallOwner(ctx context.Context, r *connect.SinkRecord) error {
	invalidValues := restoreValues(r)
	c, invalid := parseChange(r, u.task.cdcField)
	if invalidValues != nil || invalid != nil || c.op != opUpsert || !u.task.wasRoutedTo(u.table, r, &c) {
		return nil
	}
	key, err := u.changedKey(ctx, &c)
	if key == nil || err != nil {
		return err
	}
	// Partitions are read one after the other, so a later change of the key may already be known.
	if _, at, found, err := u.owners.get(key); err != nil || (found && at > c.time) {
		return err
	}
	return u.owners.set(key, &c)
}

// claim makes the source of an upsert the owner of its key, and notes if that replaces the row of another.
func (u *upserter) claim(ctx context.Context, c *change, key []byte) error {
	if c.envelope {
		if err := u.checkOwner(ctx, c, key); err != nil {
			return err
		}
	}
	// Owners are not tracked until they are first needed. loadOwners then reads this record too.
	if !u.owners.loaded {
		return nil
	}
	return u.owners.set(key, c)
}

// checkOwner notes if a change replaces a row of another source table.
func (u *upserter) checkOwner(ctx context.Context, c *change, key []byte) error {
	id := c.source.TableID()
	writers := u.state.writersFor(id)
	foreign, hasForeign := u.foreignSource(id)
	if !hasForeign && !writers.HasOthers(id) {
		return nil
	}
	// An update expects a row, so it is no reason to load the owners. A repeated insert has been checked before.
	expectsRow := (c.code == rowchange.Updated && !u.owners.loaded) || isReplayed(writers, &c.source)
	// One overwrite suffices to mark the table, so the search stops once the table is marked or many are noted.
	if expectsRow || u.overwritten() != "" || len(u.batch.overwrites) >= maxOpenChanges {
		return nil
	}
	if _, hasRow, err := u.current(ctx, key); !hasRow || err != nil {
		return err
	}
	if err := u.loadOwners(ctx); err != nil {
		return err
	}
	owner, _, found, err := u.owners.get(key)
	// The row exists, but no record of this connector wrote it, so it belongs to the other connector.
	if !found && hasForeign && u.owners.complete && c.code != rowchange.Updated {
		owner = foreign
		found = true
	}
	if !found || err != nil {
		return err
	}

	switch claim := writers.Claim(owner, c.code, &c.source); claim {
	case rowchange.Succeeds:
		// The writer may be the owner under a new name, so this is only a warning.
		u.table.warn(warnSuccessor, claim.Warning(owner, id))
	case rowchange.Overwrites:
		// The table is marked only at the commit, because the owner's delete may still follow (see completesMove).
		if u.batch.overwrites == nil {
			u.batch.overwrites = map[string]overwrite{}
		}
		u.batch.overwrites[string(key)] = overwrite{owner: owner, writer: id}
	case rowchange.Owns:
	}
	return nil
}

// isReplayed reports whether an event from the log precedes the latest event of its table.
func isReplayed(writers *rowchange.Writers, s *rowchange.Source) bool {
	return !s.InSnapshot && slices.ContainsFunc(writers.Tables, func(w rowchange.Writer) bool {
		return w.TableID == s.TableID() && w.Last.File == s.File && s.Offset < w.Last.Offset
	})
}

// completesMove reports whether a delete is from a source table whose row another source table has just replaced. The
// row has then moved between two partitions or shards of the database, and its insert has arrived first. The delete
// must leave the new row.
func (b *batch) completesMove(c *change, key []byte) bool {
	o, found := b.overwrites[string(key)]
	if !found || o.owner != c.source.TableID() {
		return false
	}
	delete(b.overwrites, string(key))
	return true
}

func (u *upserter) overwrittenProperty() string {
	return iceberg.IncompleteProperty(lossOverwritten, u.table.writerName())
}

// overwritten returns the mark of a table whose sources have overwritten each other, or "".
func (u *upserter) overwritten() string {
	return u.table.meta.Metadata.Properties[u.overwrittenProperty()]
}

// markOverwritten makes a prepared commit mark the table, with any one of its overwrites.
func (u *upserter) markOverwritten(change *iceberg.Change) {
	for _, o := range u.batch.overwrites {
		change.Properties[u.overwrittenProperty()] = rowchange.Overwrites.Warning(o.owner, o.writer)
	}
}

// truncateSource deletes the rows of one of several source tables. It rejects the event if the topics do not show the
// owners of all rows.
func (u *upserter) truncateSource(ctx context.Context, id rowchange.TableID, v version) error {
	rejection := badRecord(rowchange.SharedTargetError{Truncated: id})
	// This task cannot read another connector's records, and so cannot tell which rows that connector has written.
	if _, hasForeign := u.foreignSource(id); hasForeign {
		return rejection
	}
	if err := u.loadOwners(ctx); err != nil {
		return err
	}
	if !u.owners.complete {
		return rejection
	}
	u.batch.mustCommit = true
	// A row has no owner if compaction has removed its record, but then a later record of its key follows.
	return u.owners.keys.Scan(nil, func(key, _ []byte) error {
		if owner, _, _, err := u.owners.get(key); owner != id || err != nil {
			return err
		}
		return u.remove(ctx, key, v)
	})
}
