package erasecmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/erasecmd/dependents"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/console/payload"
	"ottla.dev/ottla/internal/kafka/deadletter"
	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/text/human"
)

// The topic of a SQL table is not compacted, but its readers take the newest record of each key, so it needs what
// compacted.go does. A topic of orders that is keyed by shop must not get that, or other customers would lose their
// records. This file tells the two apart. Where it cannot, and an older value could become current, the user decides.

// A reading is how the readers of a topic treat the records of one key.
type reading int8

const (
	// unlessChanges means that only the keys of change events are rows of a table.
	unlessChanges reading = iota
	// inDoubt is unlessChanges for a user who cannot see all readers, or for a reader whose key is not known.
	inDoubt
	// asEvents means that each record stands alone.
	asEvents
	// byKey means that a record replaces the earlier ones of its key.
	byKey
	// byPrimaryKey means that a record replaces the earlier ones with the same primary key, which need not be its key.
	byPrimaryKey
)

// chooseReadings sets the reading of each topic.
func (r *run) chooseReadings(topics []*topic, found dependents.Found) error {
	for _, name := range slices.Concat(r.asTable, r.asEvents) {
		switch at := slices.Index(namesOf(topics), name); {
		case at < 0:
			return command.UsageErrorf("--as-table or --as-events names %s, which is not among the topics", name)
		case slices.Contains(r.asEvents, name) && (topics[at].compacted || slices.Contains(r.asTable, name)):
			return command.UsageErrorf("--as-events cannot apply to %s, which is compacted or in --as-table", name)
		}
	}
	for _, t := range topics {
		t.reader = found.Keyed[t.Name]
		switch {
		case slices.Contains(r.asEvents, t.Name):
			t.reading = asEvents
		case t.compacted, slices.Contains(r.asTable, t.Name):
			t.reading = byKey
		case len(t.reader.PrimaryKey) > 0:
			t.reading = byPrimaryKey
		case t.reader.IsUncertain && r.where != "":
			t.reading = inDoubt
		case t.reader.Name != "":
			t.reading = byKey
		case slices.Contains(found.DeadLetters, t.Name), deadletter.IsDefaultTopic(t.Name):
			t.reading = asEvents
		case found.MayLackKeyed && r.where != "": // --key alone selects all records of a key
			t.reading = inDoubt
		}
	}
	return nil
}

// A rowCheck finds the records of a partition that an erasure would leave of the rows that match.
type rowCheck struct {
	last   map[string]int64 // the offset of each row's last matching record
	shared map[string]bool  // the keys that several rows have
	// changed has the matching updates whose new row does not match, and so may be another person's.
	changed []erased.Range
	left    int64 // the records that do not match, and that no key's history has
}

// watchRow takes a matching record, and watches its key if that stands for a row.
func (p *partition) watchRow(r *kgo.Record) {
	var isRow bool
	switch p.topic.reading {
	case asEvents:
	case byKey:
		isRow = true
	case byPrimaryKey:
		_, isRow = p.rowOf(r)
	case unlessChanges, inDoubt:
		isRow = erasureOf(r) != "" || r.Key != nil && p.matcher.decode(r).Value.Change() != nil
	}
	if isRow && r.Key != nil && !p.rows.shared[string(r.Key)] {
		p.keys.watch(r.Key)
		if p.matcher.byOldRow {
			p.rows.changed = append(p.rows.changed, positionOf(r))
		}
	}
	// A key has records in several partitions once partitions have been added. --key alone selects them all.
	mayBeSplit := isRow && p.matcher.filter != nil && len(p.topic.partitions) > 1
	if p.topic.reading == byPrimaryKey || (mayBeSplit || p.topic.reading == inDoubt) && r.Key != nil {
		if p.rows.last == nil {
			p.rows.last = map[string]int64{}
		}
		row, _ := p.rowOf(r)
		p.rows.last[row] = r.Offset
	}
}

// rowOf returns what identifies a record's row, and whether the record's key says the same. As in SQL, a column that
// the value lacks comes from the key.
func (p *partition) rowOf(r *kgo.Record) (row string, isKey bool) {
	if p.topic.reading != byPrimaryKey {
		return string(r.Key), r.Key != nil
	}
	decoded := p.matcher.decode(r)
	value := decoded.Value.Tree()
	if change := decoded.Value.Change(); change != nil {
		value = change.After // a delete has none, and its key applies
	}
	columns := p.topic.reader.PrimaryKey
	cells := make([]string, len(columns))
	isKey = true
	for i, column := range columns {
		inKey, keyHasIt := keyColumn(decoded.Key, column, len(columns) == 1)
		inValue, valueHasIt := member(value, column)
		cells[i] = inKey
		if valueHasIt {
			cells[i] = inValue
		}
		isKey = isKey && keyHasIt && cells[i] == inKey
	}
	return fmt.Sprintf("%q", cells), isKey
}

func member(object *payload.Tree, name string) (text string, found bool) {
	if object == nil {
		return "", false
	}
	for _, child := range object.Children {
		if child.Name == name || !found && strings.EqualFold(child.Name, name) {
			text = child.String()
			found = true
		}
	}
	return text, found
}

// keyColumn returns a column of a record's key. The only column of a primary key may be the whole key.
func keyColumn(key payload.Payload, name string, isAlone bool) (text string, found bool) {
	tree := key.Tree()
	switch {
	case key.Raw == nil:
		return "", false
	case tree == nil:
		return key.Text, isAlone
	case tree.Kind == payload.Object && name != "_key":
		return member(tree, name)
	}
	return tree.String(), isAlone
}

// checkRows reads the topics again whose rows the keys' histories may not cover.
func (s *search) checkRows(ctx context.Context) error {
	for _, t := range s.topics {
		holders := map[string][]*partition{}
		for _, p := range t.partitions {
			for row := range p.rows.last {
				holders[row] = append(holders[row], p)
			}
		}
		if len(holders) == 0 {
			continue
		}
		err := s.readEach(ctx, t.partitions, func(ctx context.Context, p *partition, source *fetch.Topic) error {
			return s.checkRowsOf(ctx, p, source, holders)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkRowsOf completes a partition's rowCheck. holders has the partitions with matching records of each row.
func (s *search) checkRowsOf(
	ctx context.Context, p *partition, source *fetch.Topic, holders map[string][]*partition,
) error {
	left := map[string]int64{} // by key
	p.rows.shared = map[string]bool{}
	err := s.read(ctx, fetch.ReadRange, source, p, new(fetch.At(0)), func(r *kgo.Record) error {
		row, isKey := p.rowOf(r)
		if !isKey && r.Key != nil && p.keys.byKey[string(r.Key)] != nil {
			p.rows.shared[string(r.Key)] = true
		}
		mayBeEarlier := func(holder *partition) bool { return holder != p || r.Offset < p.rows.last[row] }
		if r.Value != nil && slices.ContainsFunc(holders[row], mayBeEarlier) && !isAmong(p.matches, r) {
			left[string(r.Key)]++
			// The key's history leaves a newer record, but another partition's match may be newer still.
			if p.keys.byKey[string(r.Key)] != nil && r.Offset > p.rows.last[row] {
				p.rows.left++
			}
		}
		return nil
	})
	for key := range p.rows.shared {
		delete(p.keys.byKey, key)
	}
	for key, n := range left {
		if p.keys.byKey[key] == nil {
			p.rows.left += n
		}
	}
	return err
}

// checkOlderValues returns an error if the erasure could make an older value of a row the current one.
func (t *topic) checkOlderValues(skipsUnchecked bool) error {
	var left int64
	for _, p := range t.partitions {
		left += p.rows.left
	}
	records := human.Count(left, "earlier record", "earlier records")
	switch {
	case left == 0:
		return nil
	case t.reading == inDoubt:
		return fmt.Errorf("the matching keys of %s have %s that the filter does not match, and it is not known "+
			"whether the topic is read as a table, where such a record would become current; if it is, use --key "+
			"alone or add --as-table %[1]s, and otherwise add --as-events %[1]s", t.Name, records)
	case t.reading != byPrimaryKey && skipsUnchecked:
		return nil
	case t.reading != byPrimaryKey:
		return fmt.Errorf("in other partitions of %s, the matching keys have %s that the filter does not match, and "+
			"that could become current; use --key alone, or add --skip-unchecked to leave those records",
			t.Name, human.Count(left, "record", "records"))
	}
	return fmt.Errorf("the matching rows of %s have %s under other keys or in other partitions, which could become "+
		"current; select the rows by their primary key (%s) with --where, or add --as-events %s to leave those records",
		t.reader.Name, records, strings.Join(t.reader.PrimaryKey, ", "), t.Name)
}
