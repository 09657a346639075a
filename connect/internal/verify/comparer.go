package verify

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/zeebo/xxh3"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/sys/tempstore"
	"ottla.dev/ottla/internal/text/human"
)

// Matching ten million rows of a table with their records would require sorting both sides on disk, although nearly all
// are equal. So the rows are only appended to a temporary file, and compared in two phases. The first phase groups the
// keys into ranges by their hash, adds the checksums of the table's rows, and subtracts the topic's. A range whose
// balance is zero is equal. The second phase sorts only the other ranges, and compares them key by key.
//
// A key that changes during the comparison is "recent", and has several versions in the topic. It is equal if the
// table's row matches any of them.

const (
	// maxRanges bounds the number of ranges. It is high to keep ranges small, because one recent key causes its whole
	// range to be sorted.
	maxRanges = 1 << 18
	// differingWords is the size of the Bloom filter that saves Differs most lookups on disk.
	differingWords = 128
	// maxListed is the most keys of a table that a result lists, and maxColumns the most columns of each.
	maxListed  = 100
	maxColumns = 10
	// maxNames bounds the names of columns in memory, because documents can have any number of them.
	maxNames = 10_000
)

// The kinds of differences.
const (
	Missing   = "missing"
	Extra     = "extra"
	Duplicate = "duplicate"
	Different = "different"
)

// The sides of a comparison. For each key, the table's rows sort first, which keyComparison.addVersion relies on.
const (
	tableSide byte = iota
	topicSide
)

// suffixBytes is the size of the side and the sequence number at the end of a stored key.
const suffixBytes = 1 + 8

// A Comparer compares the rows of a table with the versions of a History.
type Comparer struct {
	// TableIsSource is set if the topic is a copy of the table, and unset for a sink's table. In a source table, a key
	// that is read twice is no duplicate: the later row replaces the earlier row.
	TableIsSource bool
	// Partial, unless it is empty, is the reason why the table may have keys of which the topic knows nothing. It must
	// be set before AddVersion is called.
	Partial string

	run   *Run
	rows  *tempstore.List // of both sides, as listedRow
	added uint64
	names map[uint32]string // of the columns
	named []uint32          // the columns of the previous row, which need no lookup in names

	differing     *tempstore.Map // maps each differing key to the ID of the table's row, which may be empty
	differingKeys filter
	result        connect.Comparison
	// unknown counts the rows with values that the topic lacks. beyond counts the rows whose absence from the topic is
	// explained by Partial.
	unknown, beyond int64

	id, buffer []byte
}

type keyRange struct {
	// balance is the sum of the checksums of the table's rows, minus the sum for the topic's rows.
	balance uint64
	rows    int64 // of the table
	// needsKeyCheck is set if the range has a recent, deleted or partial version, which checksums cannot account for.
	needsKeyCheck bool
}

func (r *keyRange) isEqual() bool { return r.balance == 0 && !r.needsKeyCheck }

// A listedRow is an item of Comparer.rows: an encoded entry, with the fields that the first phase needs.
type listedRow struct {
	side          byte
	needsKeyCheck bool
	key, entry    []byte
	checksum      uint64
}

func decodeListed(data []byte) listedRow {
	end := len(data) - 8
	d := decoder{data: data[:end]}
	row := listedRow{side: d.tag(), needsKeyCheck: d.tag() == tagTrue, key: d.sized()}
	row.entry = d.data
	row.checksum = binary.BigEndian.Uint64(data[end:])
	return row
}

// An entry is a stored row of either side.
type entry struct {
	op     change.Op
	recent bool
	id     []byte
	digest []byte
}

// NewComparer returns a comparer without rows.
func (r *Run) NewComparer() *Comparer {
	return &Comparer{
		run:           r,
		rows:          r.store.NewList(),
		names:         map[uint32]string{},
		differing:     r.store.NewMap(),
		differingKeys: make(filter, differingWords),
	}
}

// AddRow adds a row of the table.
func (c *Comparer) AddRow(key []byte, id Row, d *Digest) error {
	return c.put(tableSide, &Version{Key: key, ID: id, Op: change.Upsert}, d)
}

// AddVersion adds a version of the topic, with the digest of its row.
func (c *Comparer) AddVersion(v *Version, d *Digest) error {
	// A deleted key can be treated like a key that the topic never had, unless it is recent, or Partial would excuse a
	// row that should have been deleted.
	if v.Op == change.Delete && !v.Recent && c.Partial == "" {
		return nil
	}
	return c.put(topicSide, v, d)
}

func (c *Comparer) put(side byte, v *Version, d *Digest) error {
	c.addNames(d)
	c.added++
	c.id = c.run.codec.appendRow(c.id[:0], v.ID)
	item := appendBool(append(c.buffer[:0], side), v.Recent || v.Op != change.Upsert)
	item = appendSized(item, v.Key)
	item = appendSized(appendBool(append(item, byte(v.Op)), v.Recent), c.id)
	// Include the key in the checksum, or two rows with swapped values would cancel out. This hash is independent of
	// the hash that chooses the range.
	item, checksum := d.append(item, xxh3.HashSeed(v.Key, 1))
	c.buffer = binary.BigEndian.AppendUint64(item, checksum)
	return c.rows.Append(c.buffer)
}

func (c *Comparer) addNames(d *Digest) {
	if slices.EqualFunc(d.cells, c.named, func(a cell, id uint32) bool { return a.id == id }) {
		return
	}
	c.named = c.named[:0]
	for _, cell := range d.cells {
		c.named = append(c.named, cell.id)
		if _, named := c.names[cell.id]; !named && len(c.names) < maxNames {
			c.names[cell.id] = cell.name
		}
	}
}

func decodeEntry(data []byte) entry {
	d := decoder{data: slices.Clone(data)}
	e := entry{op: change.Op(d.tag()), recent: d.tag() == tagTrue, id: d.sized()}
	e.digest = sortCells(d.data)
	return e
}

// Compare returns the result, once both sides are complete.
func (c *Comparer) Compare(ctx context.Context, table string, topics []string) (connect.Comparison, error) {
	c.result = connect.Comparison{Table: table, Topics: slices.Sorted(slices.Values(topics))}
	c.run.Begin("comparing the keys of "+table, 0)
	entries, err := c.compareRanges(ctx)
	if err == nil {
		err = c.compareKeys(ctx, entries)
	}
	if err != nil {
		return c.result, err
	}
	// Sort shorter keys first, so that id=9 precedes id=10.
	slices.SortFunc(c.result.Keys, func(a, b connect.KeyDifference) int {
		return cmp.Or(cmp.Compare(len(a.Key), len(b.Key)), cmp.Compare(a.Key, b.Key))
	})
	for _, topic := range c.result.Topics {
		c.result.Limits = append(c.result.Limits, c.run.Unread(topic)...)
	}
	if c.Partial != "" {
		c.result.Limits = append(c.result.Limits, fmt.Sprintf("%s; %s of the table had no record",
			c.Partial, human.Count(c.beyond, "row", "rows")))
	}
	if c.unknown > 0 {
		c.result.Limits = append(c.result.Limits, fmt.Sprintf("the topic does not show all values of %s: their "+
			"last records are partial updates, or precede a column", human.Count(c.unknown, "row", "rows")))
	}
	return c.result, nil
}

// compareRanges counts the rows of the ranges whose checksums are equal. It returns the entries of the other ranges by
// key, side and sequence number.
func (c *Comparer) compareRanges(ctx context.Context) (*tempstore.Map, error) {
	const rowsPerRange = 16
	ranges := make([]keyRange, min(c.added/rowsPerRange+1, maxRanges))
	rangeOf := func(key []byte) *keyRange { return &ranges[xxh3.Hash(key)%uint64(len(ranges))] }
	err := c.rows.Scan(func(item []byte) error {
		row := decodeListed(item)
		r := rangeOf(row.key)
		r.needsKeyCheck = r.needsKeyCheck || row.needsKeyCheck
		if row.side == tableSide {
			r.balance += row.checksum
			r.rows++
		} else {
			r.balance -= row.checksum
		}
		return ctx.Err()
	})
	allEqual := true
	for _, r := range ranges {
		if r.isEqual() {
			c.result.Equal += r.rows
		} else {
			allEqual = false
		}
	}
	entries := c.run.store.NewMap()
	if allEqual || err != nil {
		return entries, err
	}

	// Sort the rows of the unequal ranges. The sequence number keeps several rows of one key apart and in order.
	var sequence uint64
	return entries, c.rows.Scan(func(item []byte) error {
		row := decodeListed(item)
		if err := ctx.Err(); err != nil || rangeOf(row.key).isEqual() {
			return err
		}
		sequence++
		c.buffer = binary.BigEndian.AppendUint64(append(appendSized(c.buffer[:0], row.key), row.side), sequence)
		return entries.Set(c.buffer, row.entry)
	})
}

func (c *Comparer) compareKeys(ctx context.Context, entries *tempstore.Map) error {
	var k keyComparison
	err := entries.Scan(nil, func(stored, value []byte) error {
		d := decoder{data: stored}
		if key := d.sized(); k.key == nil || !bytes.Equal(key, k.key) {
			if err := c.count(&k); err != nil {
				return err
			}
			k = keyComparison{key: append([]byte{}, key...)}
		}
		if side := stored[len(stored)-suffixBytes]; side == tableSide {
			k.rows++
			k.row = decodeEntry(value)
		} else {
			k.addVersion(decodeEntry(value))
		}
		return c.run.Step(ctx)
	})
	if err != nil {
		return err
	}
	return c.count(&k)
}

// A keyComparison collects the table's rows and the topic's versions of one key.
type keyComparison struct {
	key  []byte
	rows int   // in the table
	row  entry // the last of them

	version entry // the last that was added; its op is None if the topic has none
	existed bool  // some version has a row
	// equal is set if a version equals the table's row, and possible if it might, but has unknown values.
	equal, possible bool
	columns         []uint32 // in which the last version differs
}

func (k *keyComparison) addVersion(v entry) {
	k.version = v
	k.existed = k.existed || v.op != change.Delete
	if k.rows == 0 || v.op == change.Delete {
		return
	}
	columns, hasUnknown := compareDigests(k.row.digest, v.digest)
	k.columns = columns
	k.equal = k.equal || (len(columns) == 0 && !hasUnknown && v.op == change.Upsert)
	k.possible = k.possible || len(columns) == 0 || v.op == change.Patch
}

// count classifies a key and adds it to the result.
func (c *Comparer) count(k *keyComparison) error {
	// Missing and Extra are relative to the copy, which is either the table or the topic.
	onlyInTable := Extra
	onlyInTopic := Missing
	if c.TableIsSource {
		onlyInTable, onlyInTopic = onlyInTopic, onlyInTable
	}
	switch {
	case k.rows == 0 && !k.existed:
	case k.rows > 1 && !c.TableIsSource:
		return c.report(k, Duplicate)
	case k.equal:
		c.result.Equal++
	// No version matches, but the key changed during the comparison, so that does not prove a difference.
	case k.version.recent:
		c.result.Changing++
	case k.possible:
		c.unknown++
	case k.rows == 0:
		return c.report(k, onlyInTopic)
	case k.version.op == change.None && c.Partial != "":
		c.beyond++
	case !k.existed:
		return c.report(k, onlyInTable)
	default:
		return c.report(k, Different)
	}
	return nil
}

func (c *Comparer) report(k *keyComparison, kind string) error {
	switch kind {
	case Missing:
		c.result.Missing++
	case Different:
		c.result.Different++
	default:
		c.result.Extra++
	}
	if len(c.result.Keys) < maxListed {
		id := k.version.id
		if k.rows > 0 {
			id = k.row.id
		}
		d := decoder{&c.run.codec, id}
		listed := connect.KeyDifference{Key: label(d.row()), Kind: kind}
		for _, column := range k.columns[:min(len(k.columns), maxColumns)] {
			listed.Columns = append(listed.Columns, fmt.Sprintf("%.*s", maxLabel, c.names[column]))
		}
		slices.Sort(listed.Columns)
		c.result.Keys = append(c.result.Keys, listed)
	}
	c.differingKeys.add(xxh3.Hash(k.key))
	return c.differing.Set(k.key, k.row.id)
}

// HasDifferences reports whether Compare has found any.
func (c *Comparer) HasDifferences() bool { return !c.differing.IsEmpty() }

// Differs reports whether Compare has found a key to differ.
func (c *Comparer) Differs(key []byte) (bool, error) {
	if !c.differingKeys.mayHave(xxh3.Hash(key)) {
		return false, nil
	}
	_, found, err := c.differing.Get(key)
	return found, err
}

// Differences calls each for every key that differs. id holds the key fields of the table's row, or is nil if the table
// lacks the row.
func (c *Comparer) Differences(each func(key []byte, id Row) error) error {
	return c.differing.Scan(nil, func(key, value []byte) error {
		var id Row
		if len(value) > 0 {
			d := decoder{&c.run.codec, value}
			id = d.row()
		}
		return each(slices.Clone(key), id)
	})
}

// ExpiredTopics returns a value for Comparer.Partial if one of the topics has lost records, or else "".
func (r *Run) ExpiredTopics(topics []string) string {
	i := slices.IndexFunc(topics, r.IsExpired)
	if i < 0 {
		return ""
	}
	return fmt.Sprintf(
		"the first records of topic %s have been deleted, so only the keys that it still has were compared", topics[i])
}
