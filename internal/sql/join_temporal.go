package sql

import (
	"cmp"
	"slices"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
)

// versionsKept is for how long a live join keeps a replaced version, for left rows that arrive out of order.
const versionsKept = value.Day

// temporalJoin is the plan node of a join such as
//
//	FROM orders o JOIN rates FOR SYSTEM_TIME AS OF o.at r ON r.currency = o.currency
//
// Each order gets the rate that was current at its own time. An ordinary join would update all past orders whenever the
// rate changes.
//
// The right input has all versions of the table's rows. keys has the table's whole key and the left operands that are
// compared with it, and times has the time of a left row and of a version. All other conditions are tested only for the
// version that was found.
type temporalJoin struct {
	join
	deleted *expr
}

// temporal turns a bound join into a temporal one. before is the scope of its left side, and table its right side.
func (b *binder) temporal(j *join, t *syntax.Table, before scope, table relation) node {
	at := t.Right.AsOf.Span
	if b.err != nil {
		return j
	}
	if t.KeepRight {
		b.failAs(sqlstate.FeatureNotSupported, at,
			"FOR SYSTEM_TIME AS OF is not supported in a RIGHT or FULL JOIN; use JOIN or LEFT JOIN")
		return j
	}

	// Rewrite the right side to emit all versions. For a table or view, a version's time is the timestamp of its
	// record.
	var v versioned
	var ok bool
	// A latest node keeps the current row of each key, and is the top of every table or view with a key.
	l, keyed := j.inputs[right].(*latest)
	if keyed && table.scan != nil {
		v, ok = l.versioned(ref(table.scan.pseudoColumn("_timestamp"), t.Right.Name.Span))
	} else {
		v, ok = b.deduplicated(j.inputs[right], at)
	}
	if !ok {
		b.failAs(sqlstate.FeatureNotSupported, at,
			"FOR SYSTEM_TIME AS OF needs a table with a primary key, a view whose key is among its columns, or a "+
				"subquery that keeps one row with PARTITION BY or DISTINCT ON columns and ORDER BY one time DESC")
		return j
	}

	n := &temporalJoin{join: *j, deleted: v.deleted}
	n.inputs[right] = v.node
	n.times[left] = b.eventTime(b.scalar(before, t.Right.AsOf, "FOR SYSTEM_TIME AS OF"))
	n.times[right] = b.eventTime(v.time)
	// The operator finds versions by their key, so ON needs an equality for each column of that key.
	for _, c := range v.key {
		name := table.nameOf(c)
		// A database keeps a table's key unique under its collation. A view or a subquery may have several spellings.
		own, operand := n.comparedWith(c, keyed && !l.ofView)
		if operand == nil {
			b.failAs(sqlstate.FeatureNotSupported, at,
				"a temporal join must compare the whole key of %s with the left side, but ON has no equality for %s",
				syntax.Quote(table.name), syntax.Quote(name))
			return j
		}
		if keyed && l.ofView { // a tombstone of a view has only the record's key
			recordKey := ref(table.scan.pseudoColumn("_key"), at)
			part := b.member(recordKey, syntax.Name{Text: name, Quoted: true}, at)
			if c.typ.Known() {
				part = b.castTo(part, c.typ)
			}
			own = apply("coalesce", operand.span, own, part)
		}
		n.keys[left] = append(n.keys[left], operand)
		n.keys[right] = append(n.keys[right], own)
	}
	return n
}

// versioned returns all versions of the table's rows, with the deletions. It reports false if their key is unknown.
func (l *latest) versioned(time *expr) (v versioned, ok bool) {
	v = versioned{node: l, time: time, deleted: l.deleted}
	if l.ofView { // each record of a view is a whole version
		v.node = l.input
		v.key = l.viewKey
		return v, v.key != nil
	}
	l.history = true
	v.key, _ = plainColumns(l.keys)
	return v, true
}

func (r relation) nameOf(c *column) string {
	if i := slices.IndexFunc(r.outputs, func(o output) bool { return o.col == c }); i >= 0 {
		return r.outputs[i].name
	}
	return "a column of the key"
}

// comparedWith moves an equality of a right column and the left side to the equalities, and returns its operands, or
// nil. If mayCollate is set, the column's operand may be its collation key.
func (j *temporalJoin) comparedWith(c *column, mayCollate bool) (own, other *expr) {
	for i, e := range j.conds {
		for at := 0; c != nil && e.op == "=" && at < len(e.args); at++ {
			own = e.args[at]
			other = e.args[1-at]
			if own.col == c {
				own = ref(c, other.span)
			} else if !mayCollate || !own.isOwnKeyOf(c) {
				continue
			}
			if j.on(left)(other) {
				j.conds = slices.Delete(j.conds, i, i+1)
				j.equalities = append(j.equalities, e)
				return own, other
			}
		}
	}
	return nil, nil
}

// push passes no condition to the right side. If a filter removed a version, the join would find an older version
// instead.
func (j *temporalJoin) push(above []*expr) node {
	below, above := split(above, j.on(left))
	j.inputs[left] = j.inputs[left].push(below)
	j.inputs[right] = j.inputs[right].push(nil)
	return filtered(j, above)
}

func (j *temporalJoin) follow(b *binder) bool {
	j.retracts[left] = j.inputs[left].follow(b)
	if j.inputs[right].follow(b) {
		b.failLive(j.span, "the subquery of a temporal join cannot deduplicate rows that change; join their table")
	}
	var timed bool
	if j.lags[right], timed = j.inputs[right].bound(j.times[right], true); !timed {
		b.failLive(j.span, "this table is not supported in a temporal join, because it has no watermark")
	}
	// Old versions can expire only if the left side has a watermark. A retraction may come at any time, and must find
	// the same version as its row did.
	j.unbounded = true
	if !j.retracts[left] {
		lag, expires := j.inputs[left].bound(j.times[left], true)
		j.unbounded = !expires
		j.lags[left] = lag
	}
	return j.retracts[left]
}

func (j *temporalJoin) bound(e *expr, claim bool) (int64, bool) {
	// Results keep the time of their left rows, so a window above can use that time. Without claim, the caller asks for
	// the bound of a window, which this time is not.
	return 0, claim && !j.unbounded && e.equal(j.times[left])
}

func (j *temporalJoin) prune(needed []*column) []*column {
	return j.join.prune(withColumns(needed, slices.Concat(j.times[:], j.keys[right], []*expr{j.deleted})...))
}

func (j *temporalJoin) describe(q *Query) (string, []node) {
	text := "Temporal join"
	if j.preserved[left] {
		text = "Temporal left join"
	}
	text += " as of " + q.text("", j.times[:1])
	if conds := slices.Concat(j.equalities, j.conds); len(conds) > 0 {
		text += " on " + q.text(" AND ", conds)
	}
	held := "versions"
	if j.correctsByTime {
		held += " and left rows"
	}
	expiring := held + " for " + interval(cmp.Or(j.correction.Keep, versionsKept))
	return text + describeCorrection(j.correction) + q.state("all "+held, expiring, !j.unbounded), j.inputs[:]
}

func (j *temporalJoin) start(r *run, out sink) {
	classes := [2][]uint16{make([]uint16, len(j.equalities)), make([]uint16, len(j.equalities))}
	r.summaries = append(r.summaries, func() []string { return j.mismatches(r.query, classes) })
	spec := engine.Versioning[value.Row, value.Row, value.Row]{
		Left:    j.versionedSide(r, left, classes[left]),
		Right:   j.versionedSide(r, right, classes[right]),
		Deleted: r.compiler(j.from[right]).condition(j.deleted),

		Correction: j.correction,
	}
	spec.Combine, _ = j.combiner(r)
	if r.Follow && !j.unbounded {
		spec.Keep = versionsKept
	}
	leftSink, rightSink := engine.TemporalJoin(r.stateOf(&j.base), spec, out)
	j.inputs[left].start(r, engine.Shift(j.lags[left], j.countingErrors(r, left, leftSink)))
	j.inputs[right].start(r, engine.Shift(j.lags[right], rightSink))
}

// versionedSide is describeSide, but reads the time as windows do, so that it may also be text.
func (j *temporalJoin) versionedSide(r *run, side int, classes []uint16) engine.JoinSide[value.Row] {
	untimed := j.join
	untimed.times = [2]*expr{}
	described := untimed.describeSide(r, side, classes)
	described.Late = r.lateRows("join", stepInput{j, side}, nil, nil)
	keyOf := described.Key
	timeOf := r.compiler(j.from[side]).compile(j.times[side])
	described.Key = func(dst []byte, row value.Row) ([]byte, int64, bool) {
		dst, _, joinable := keyOf(dst, row)
		v := timeOf(row)
		t, timed := value.EventMillis(v)
		if !timed && !v.IsNull() {
			r.problems.report(j.times[side], errNoTime, "the row matched nothing", v)
		}
		// An integer is whole epoch milliseconds, and cannot have a fraction.
		if timed && side == right && v.Kind != value.Bigint {
			j.checkVersionTime(r, v)
		}
		return dst, t, joinable && timed
	}
	return described
}

func (j *temporalJoin) stored() (string, fields) {
	_, f := j.join.stored()
	f["deleted"] = &j.deleted
	f["unbounded"] = &j.unbounded
	return "temporal join", f
}
