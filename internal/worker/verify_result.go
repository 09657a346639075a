package worker

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
)

// This file turns a connector's comparisons of tables with topics into the result of `ottla connect verify`. A table is
// equal, different, or limited, which means that no difference was found but the comparison was incomplete. After a
// repair there are two comparisons: if 5 keys differed before and 1 differs afterwards, the table is different, with 4
// keys repaired.
//
// The result is stored in a single record, so it is shortened to fit. The worst tables come first, and the totals
// always cover all tables.

// The result must fit into a record of the status topic, whose default limit is 1 MB.
const (
	maxResultKeys  = 100
	maxResultBytes = 800 << 10
)

func hasRepaired(comparisons []connect.Comparison) bool {
	return slices.ContainsFunc(comparisons, func(c connect.Comparison) bool { return c.Repaired })
}

func differences(comparisons []connect.Comparison) (n int64) {
	for _, c := range comparisons {
		n += countsOf(c).Differences()
	}
	return n
}

func countsOf(c connect.Comparison) connectstatus.KeyCounts {
	return connectstatus.KeyCounts{
		Equal:     c.Equal,
		Missing:   c.Missing,
		Extra:     c.Extra,
		Different: c.Different,
		Changing:  c.Changing,
		Pending:   c.Pending,
	}
}

// verifiedTables returns the result for each table. first and last are the comparisons before and after a repair, and
// are the same without a repair. stalled is set for a sink that is not going to write its pending records.
func verifiedTables(first, last []connect.Comparison, stalled bool) (tables []connectstatus.VerifiedTable) {
	for _, c := range last {
		t := connectstatus.VerifiedTable{
			Table:     c.Table,
			Topics:    c.Topics,
			KeyCounts: countsOf(c),
			Limits:    slices.Clone(c.Limits),
			Advice:    slices.Clone(c.Advice),
		}
		for _, k := range c.Keys {
			t.Keys = append(t.Keys, connectstatus.DifferingKey{Key: k.Key, Kind: k.Kind, Columns: k.Columns})
		}
		isRepair := func(earlier connect.Comparison) bool { return earlier.Table == c.Table && earlier.Repaired }
		if i := slices.IndexFunc(first, isRepair); i >= 0 {
			addRepair(&t, first[i])
		} else if i := slices.IndexFunc(first, func(e connect.Comparison) bool { return e.Table == c.Table }); i >= 0 {
			addAdvice(&t, first[i].Advice)
		}
		// Pending and changing rows are no differences, but in these two cases the table cannot be called equal either.
		if stalled && c.Pending > 0 {
			t.Limits = append(t.Limits, "the sink is not running, and has records to write")
		}
		if c.Equal == 0 && c.Changing > 0 {
			t.Limits = append(t.Limits, "all of its rows have changed during the comparison")
		}
		t.State = stateOf(t)
		tables = append(tables, t)
	}
	return tables
}

func addAdvice(t *connectstatus.VerifiedTable, advice []string) {
	for _, text := range advice {
		if !slices.Contains(t.Advice, text) {
			t.Advice = append(t.Advice, text)
		}
	}
}

// addRepair adds the count and the keys of the repaired rows to a table, from the comparison before the repair.
func addRepair(t *connectstatus.VerifiedTable, before connect.Comparison) {
	addAdvice(t, before.Advice)
	if t.Equal+t.Differences() == 0 && len(t.Limits) > 0 { // the table could not be compared again
		return
	}
	t.Repaired = max(0, countsOf(before).Differences()-t.Differences())
	// If the list of remaining differences is truncated, a key that it lacks may still differ.
	if int64(len(t.Keys)) < t.Differences() {
		return
	}
	for _, k := range before.Keys {
		if !slices.ContainsFunc(t.Keys, func(still connectstatus.DifferingKey) bool { return still.Key == k.Key }) {
			t.Keys = append(t.Keys, connectstatus.DifferingKey{
				Key:      k.Key,
				Kind:     k.Kind,
				Columns:  k.Columns,
				Repaired: true,
			})
		}
	}
}

func stateOf(t connectstatus.VerifiedTable) string {
	switch {
	case t.Differences() > 0:
		return connectstatus.VerifyDiffers
	case len(t.Limits) > 0:
		return connectstatus.VerifyLimited
	}
	return connectstatus.VerifyEqual
}

// maxTextLength returns the length to which each text in Limits and Advice is shortened. Together they get half of the
// record, so that long texts do not crowd out tables.
func maxTextLength(tables []connectstatus.VerifiedTable) int {
	const shortest = 100
	texts := 1
	for _, t := range tables {
		texts += len(t.Limits) + len(t.Advice)
	}
	return min(maxDetail, max(shortest, maxResultBytes/2/texts))
}

// summarize sets the state, the counts and the tables of a verification. There is at least one table.
func summarize(v *connectstatus.Verification, tables []connectstatus.VerifiedTable, redact func(string) string) {
	worstFirst := []string{connectstatus.VerifyDiffers, connectstatus.VerifyLimited, connectstatus.VerifyEqual}
	slices.SortFunc(tables, func(a, b connectstatus.VerifiedTable) int {
		byState := cmp.Compare(slices.Index(worstFirst, a.State), slices.Index(worstFirst, b.State))
		return cmp.Or(byState, cmp.Compare(a.Name(), b.Name()))
	})
	v.State = tables[0].State
	textLength := maxTextLength(tables)
	keys := 0
	size := 0
	for _, t := range tables {
		v.Add(t.KeyCounts)
		// Each table that differs lists at least one key.
		t.Keys = t.Keys[:min(len(t.Keys), max(1, maxResultKeys-keys))]
		keys += len(t.Keys)
		for _, texts := range [][]string{t.Limits, t.Advice} {
			for i := range texts {
				texts[i] = fmt.Sprintf("%.*s", textLength, redact(texts[i]))
			}
		}
		encoded, _ := json.Marshal(t) // strings and integers always encode
		size += len(encoded)
		if size > maxResultBytes {
			v.MoreTables++
		} else {
			v.Tables = append(v.Tables, t)
		}
	}
}
