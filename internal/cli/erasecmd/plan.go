package erasecmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/internal/cli/erasecmd/dependents"
	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/metadata/erasure"
)

// A plan is what an erasure would do to the records that a search has read so far.
type plan struct {
	topics  []topicPlan // parallel to the search's topics
	records int64
	sets    map[*partition]erased.Set
	// tombstones has the tombstone records that the command has yet to write.
	tombstones []tombstone
	// finished has the expired tombstones of earlier erasures. They are in sets too.
	finished map[erasure.ID]map[*partition][]erased.Range
	// matchesAll means that the filter alone has selected every record of every topic.
	matchesAll bool
}

// topicPlan is a row of the printed plan.
type topicPlan struct {
	Topic    string `json:"topic"`
	Searched int64  `json:"searched"`
	Matching int64  `json:"matching"`
	// Records also counts the earlier records of the keys in the topic of a table.
	Records    int64 `json:"records"`
	Tombstones int   `json:"tombstones"`
	Unchecked  int64 `json:"unchecked"`

	fates map[fate]int
	// changed is the number of keys whose tombstone would delete a row that no longer matches.
	changed int
	// waiting has the tombstones of earlier erasures that must stay.
	waiting map[erasure.ID][]*version
}

// dependentRow is a dependents.Dependent in a plan or a receipt.
type dependentRow struct {
	Kind   string `json:"kind"`
	Name   string `json:"name"`
	Topic  string `json:"topic,omitempty" show:"wide"`
	System string `json:"system,omitempty" show:"wide"`
	Plan   string `json:"plan"`
}

func dependentRows(all []dependents.Dependent) []dependentRow {
	rows := make([]dependentRow, len(all))
	for i, d := range all {
		rows[i] = dependentRow{Kind: string(d.Kind), Name: d.Name, Topic: d.Topic, System: d.System, Plan: d.Plan}
	}
	return rows
}

// printedPlan is the output of a dry run and of an export.
type printedPlan struct {
	Topics     []topicPlan    `json:"topics" show:"rows=topic"`
	Dependents []dependentRow `json:"dependents" show:"rows=dependent"`
}

// showPlan searches the topics and prints the plan. It returns an error if the plan must not be executed.
func (r *run) showPlan(ctx context.Context) (*search, *plan, error) {
	topics, err := r.selectTopics(ctx)
	if err != nil {
		return nil, nil, err
	}
	s := &search{run: r, topics: topics}
	found := dependents.Find(ctx, r.admin, namesOf(topics))
	if err := s.first(ctx, found); err != nil {
		return nil, nil, err
	}
	p := s.plan()
	found.Dependents = dependents.WithTables(ctx, r.admin, r.worker.Connect(), namesOf(s.topics), found.Dependents)

	// A program that reads the output of --execute gets one object, which is the receipt.
	if r.IsText() || !r.execute {
		printed := printedPlan{Topics: p.topics, Dependents: dependentRows(found.Dependents)}
		if err := r.Print(r.h.Out, []printedPlan{printed}); err != nil {
			return nil, nil, fmt.Errorf("printing the plan: %w", err)
		}
	}
	r.report(p.findings(s))
	return s, p, p.refusal(s)
}

// first does all reading for the plan that the user sees.
func (s *search) first(ctx context.Context, found dependents.Found) error {
	if err := s.addCopies(ctx, found); err != nil {
		return err
	}
	if err := s.chooseReadings(s.topics, found); err != nil {
		return err
	}
	if err := s.toEnd(ctx); err != nil {
		return err
	}
	if err := s.checkRows(ctx); err != nil || s.export != "" {
		return err
	}
	return s.checkEarlierErasures(ctx)
}

func (s *search) plan() *plan {
	p := &plan{sets: map[*partition]erased.Set{}, finished: map[erasure.ID]map[*partition][]erased.Range{}}
	var searched, matching int64
	for _, t := range s.topics {
		row := topicPlan{Topic: t.Name, fates: map[fate]int{}, waiting: map[erasure.ID][]*version{}}
		for _, part := range t.partitions {
			p.sets[part] = p.addKeys(s, part, &row)
			row.Searched += part.searched
			row.Matching += int64(len(part.matches))
			row.Unchecked += part.unchecked
			row.Records += p.sets[part].Len()
		}
		row.Tombstones = row.fates[needsTombstone] + row.fates[hasTombstone]
		p.topics = append(p.topics, row)
		p.records += row.Records
		if !t.isCopy {
			searched += row.Searched
			matching += row.Matching
		}
	}
	p.matchesAll = len(s.keys) == 0 && searched > 0 && matching == searched
	return p
}

// addKeys adds the fates of a partition's keys to the plan, and returns all records to erase in the partition.
func (p *plan) addKeys(s *search, part *partition, row *topicPlan) erased.Set {
	ranges := slices.Clone(part.matches)
	staying := map[erased.Range]bool{}
	expiry := time.Now().Add(-part.topic.tombstoneLife)
	for _, key := range slices.Sorted(maps.Keys(part.keys.byKey)) {
		h := part.keys.byKey[key]
		outcome, gone := h.decide(s.id, expiry)
		row.fates[outcome]++
		for _, v := range gone {
			ranges = append(ranges, v.at)
		}
		current := h.current()
		switch outcome {
		case needsTombstone:
			if current != nil && slices.Contains(part.rows.changed, current.at) {
				row.changed++
			}
			p.tombstones = append(p.tombstones, tombstone{partition: part, key: key, headers: h.schema})
		case awaitsExpiry:
			staying[current.at] = s.export == ""
			row.waiting[current.erasure] = append(row.waiting[current.erasure], current)
		case expired:
			if p.finished[current.erasure] == nil {
				p.finished[current.erasure] = map[*partition][]erased.Range{}
			}
			for _, v := range gone {
				p.finished[current.erasure][part] = append(p.finished[current.erasure][part], v.at)
			}
		default:
		}
	}
	return erased.New(slices.DeleteFunc(ranges, func(r erased.Range) bool { return staying[r] })...)
}

// erasures returns what to send. An expired tombstone is added to the erasure that has written it, so that the receipt
// of that erasure waits for its bytes. The new erasure comes last, unless it would only repeat one of those.
func (p *plan) erasures(s *search) (all []erasure.Erasure) {
	assemble := func(id erasure.ID, setOf func(*partition) erased.Set) erasure.Erasure {
		e := erasure.Erasure{ID: id}
		for _, t := range s.topics {
			for _, part := range t.partitions {
				if set := setOf(part); !set.Empty() {
					e.Partitions = append(e.Partitions, part.part(id, set))
				}
			}
		}
		return e
	}
	for _, id := range slices.Sorted(maps.Keys(p.finished)) {
		all = append(all, assemble(id, func(part *partition) erased.Set { return erased.New(p.finished[id][part]...) }))
	}
	if p.records == 0 || len(all) == 1 && all[0].Records() == p.records {
		return all
	}
	return append(all, assemble(s.id, func(part *partition) erased.Set { return p.sets[part] }))
}
