package function

import (
	"math"
	"slices"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/value"
)

// SumOfBigint is the operation of sum for a column that is declared as bigint. As in PostgreSQL its result is a
// numeric, so dividing it does not truncate.
const SumOfBigint = "sum of bigint"

func sumAggregates() []Signature {
	total := func(c Call) fold {
		return &sum{version1: c.Version1, decimal: c.Decimal, numeric: c.Name == SumOfBigint}
	}
	mean := func(c Call) fold { return &sum{version1: c.Version1, decimal: c.Decimal, average: true} }
	return []Signature{
		{
			Name: "count", Params: params{Any}, Returns: "bigint", fold: func(Call) fold { return counter{} },
			Doc:     "The number of values that are not NULL; `count(*)` counts rows",
			Example: "count(*)", Result: "3",
		},
		{
			Name: "sum", Params: params{Bigint}, Returns: likeSum, fold: total,
			Doc:     "The sum; a numeric for a column that is declared as bigint, or if it exceeds a bigint",
			Example: "sum(n)", Result: "7",
		},
		{Name: SumOfBigint, Params: params{Bigint}, Returns: "numeric", fold: total},
		{
			Name: "sum", Params: params{Number}, Returns: likeFirst, fold: total,
			Doc:     "The exact sum, with the largest scale of the numerics, or rounded once for doubles",
			Example: "sum(price)", Result: "6.00",
		},
		{
			Name: "sum", Params: params{Interval}, Returns: "interval", fold: total,
			Doc: "The sum", Example: "sum(n * INTERVAL '1 minute')", Result: "00:07:00",
		},
		{
			Name: "avg", Params: params{Exact}, Returns: "numeric", fold: mean,
			Doc: "The mean", Example: "avg(n)", Result: "2.3333333333333333",
		},
		{
			Name: "avg", Params: params{Number}, Returns: "double precision", fold: mean,
			Doc: "The mean", Example: "avg(price::float8)", Result: "2",
		},
		{
			Name: "avg", Params: params{Interval}, Returns: "interval", fold: mean,
			Doc: "The mean", Example: "avg(n * INTERVAL '1 minute')", Result: "00:02:20",
		},
	}
}

// sum is sum and avg. The result depends only on the values that are present, and not on their order or on values
// that were removed. State.ints has the bigints, and the whole milliseconds of the intervals.
type sum struct{ average, numeric, decimal, version1 bool }

// sumParts has the values that are not bigints.
type sumParts struct {
	floats, reals int64 // how many values are doubles, and how many of those are reals
	floatSum      exact.FloatSum

	intervals    int64
	months, days int64 // they are in State.ints too
	micros       int64 // the parts of the intervals below a millisecond

	numerics []scaleSum
}

// scaleSum has the numerics of one scale, so that the scale leaves the sum with the last of them.
type scaleSum struct {
	scale         int
	count, padded int64
	small         exact.IntSum  // the digits of those that fit into an int64
	large         exact.Decimal // the others
}

// partsOf returns the parts of a state for reading.
func partsOf(s *State) *sumParts {
	if p, ok := s.more.(*sumParts); ok {
		return p
	}
	return &sumParts{}
}

func (p *sumParts) size() int {
	const (
		partsBytes = 112
		scaleBytes = 96
	)
	return partsBytes + p.floatSum.Rest.Size() + scaleBytes*len(p.numerics)
}

func addInt(s *exact.IntSum, n, step int64) {
	if step > 0 {
		s.Add(n)
	} else {
		s.Sub(n)
	}
}

func (f *sum) add(s *State, args value.Row, step int64, _ Sets) {
	v := args[0]
	if v.Kind == value.Bigint {
		addInt(&s.ints, v.N, step)
		return
	}
	p := extend[sumParts](s)
	switch v.Kind {
	case value.Double:
		p.floats += step
		if f.decimal && p.addDecimal(v, step) {
			return
		}
		if v.IsReal() {
			p.reals += step
		}
		p.floatSum.Add(float64(step) * v.Float())
		if p.floats == 0 {
			p.floatSum = exact.FloatSum{} // a state of version 1 may have had rounding errors
		}
	case value.Numeric:
		p.addNumerics(numericTerm(v, step))
	case value.Interval:
		p.intervals += step
		addInt(&s.ints, v.N, step)
		months, days, micros := v.Parts()
		p.micros += step * (micros - (v.N-spanMillis(months, days))*microsPerMilli)
		if !f.version1 {
			p.months += step * months
			p.days += step * days
		}
	}
}

// addDecimal adds a double to the numerics, unless it stands for no decimal. It still counts as a double.
func (p *sumParts) addDecimal(v value.Value, step int64) bool {
	v, ok := v.MeantDecimal()
	if !ok {
		return false
	}
	// This is addNumerics for the usual row, whose scale is the first one.
	if n, fits := v.SmallUnscaled(); fits && step > 0 && len(p.numerics) > 0 && p.numerics[0].scale == v.Scale() {
		p.numerics[0].count++
		p.numerics[0].small.Add(n)
	} else {
		p.addNumerics(numericTerm(v.WithPadding(false), step))
	}
	return true
}

func spanMillis(months, days int64) int64 { return (months*daysPerMonth + days) * value.Day }

func numericTerm(v value.Value, step int64) scaleSum {
	term := scaleSum{scale: v.Scale(), count: step}
	if v.IsPadded() {
		term.padded = step
	}
	if n, fits := v.SmallUnscaled(); fits {
		addInt(&term.small, n, step)
	} else {
		term.large = decimalOf(v).Mul(exact.FromInt(step))
	}
	return term
}

func (p *sumParts) addNumerics(term scaleSum) {
	i := slices.IndexFunc(p.numerics, func(s scaleSum) bool { return s.scale == term.scale })
	if i < 0 {
		p.numerics = append(p.numerics, term)
		return
	}
	s := &p.numerics[i]
	s.count += term.count
	s.padded += term.padded
	s.small.Merge(term.small)
	if term.large != (exact.Decimal{}) {
		s.large = s.large.Add(term.large)
	}
	if s.count == 0 {
		p.numerics = slices.Delete(p.numerics, i, i+1)
	}
}

func (*sum) merge(into, from *State) {
	into.ints.Merge(from.ints)
	if from.more == nil {
		return
	}
	p := extend[sumParts](into)
	other := partsOf(from)
	p.floats += other.floats
	p.reals += other.reals
	p.floatSum.Merge(other.floatSum)
	p.intervals += other.intervals
	p.months += other.months
	p.days += other.days
	p.micros += other.micros
	for _, term := range other.numerics {
		p.addNumerics(term)
	}
}

func (f *sum) result(s *State, _ Sets) (total value.Value, err error) {
	p := partsOf(s)
	n, fits := s.ints.Int64()
	switch {
	case p.intervals == s.count:
		total, err = f.intervalTotal(s, p)
	case p.intervals > 0:
		return value.Value{}, value.ErrKind
	case p.floats > 0 && f.decimal && p.floatSum.High == 0 && len(p.numerics) > 0: // all doubles are decimals
		return f.decimalResult(s, p)
	case p.floats > 0, f.version1 && f.average:
		return f.floatResult(s, p)
	case len(p.numerics) > 0, !fits && !f.version1:
		total, err = numeric(p.exactTotal(s))
	case !fits:
		return value.Value{}, value.ErrOverflow
	case f.numeric || f.average:
		total = value.ToNumeric(value.Int(n))
	default:
		total = value.Int(n)
	}
	if err != nil || !f.average {
		return total, err
	}
	if f.version1 { // an interval, which had whole milliseconds
		return value.Duration(int64(math.RoundToEven(float64(total.N) / float64(s.count)))), nil
	}
	return value.Arithmetic('/', total, value.Int(s.count))
}

// exactTotal returns the sum of the bigints and numerics, and whether it is printed with its scale.
func (p *sumParts) exactTotal(s *State) (total exact.Decimal, padded bool) {
	total = s.ints.Decimal(0)
	for _, part := range p.numerics {
		total = total.Add(part.small.Decimal(part.scale)).Add(part.large)
		padded = padded || part.padded > 0
	}
	return total, padded
}

// decimalResult returns a double, unless only a numeric has all digits of the sum.
func (f *sum) decimalResult(s *State, p *sumParts) (total value.Value, err error) {
	n, fits := p.numerics[0].small.Int64()
	if fits && len(p.numerics) == 1 && p.numerics[0].large == (exact.Decimal{}) && s.ints == (exact.IntSum{}) {
		total = value.Decimal(n, p.numerics[0].scale) // without the allocations of exactTotal
	} else if total, err = numeric(p.exactTotal(s)); err != nil {
		return f.floatResult(s, p)
	}
	total = total.Shortened()
	if !f.average {
		return total, nil
	}
	return value.UntypedArithmetic('/', total, value.Int(s.count))
}

func (f *sum) floatResult(s *State, p *sumParts) (value.Value, error) {
	const exactIntegers = 1 << 53
	divisor := int64(1)
	if f.average {
		divisor = s.count
	}

	total := math.Inf(1)
	if n, fits := s.ints.Int64(); fits && -exactIntegers < n && n < exactIntegers && len(p.numerics) == 0 {
		all := p.floatSum
		all.Add(float64(n))
		total = all.Float()
	}
	if math.IsInf(total, 0) {
		others, _ := p.exactTotal(s)
		all := others.Add(p.floatSum.Decimal())
		if total = all.Float(); math.IsInf(total, 0) { // the mean may still be finite
			return finite(all.FloatQuo(exact.FromInt(divisor)))
		}
	}
	if p.reals == s.count && !f.average {
		return value.CastTo(value.Float(total), value.TypeReal())
	}
	return value.Float(total / float64(divisor)), nil
}

func (f *sum) intervalTotal(s *State, p *sumParts) (value.Value, error) {
	millis, fits := s.ints.Int64()
	if !fits || !value.ValidInterval(millis) {
		return value.Value{}, value.ErrOverflow
	}
	micros := (millis-spanMillis(p.months, p.days))*microsPerMilli + p.micros
	if f.version1 {
		return value.DurationMicros(micros), nil
	}
	return value.MakeInterval(p.months, p.days, micros)
}

func floatBits(f float64) int64 { return int64(math.Float64bits(f)) }

func (r *reader) float() float64 { return math.Float64frombits(uint64(r.int())) }

func (*sum) encode(dst []byte, s *State) []byte {
	p := partsOf(s)
	return appendInts(dst, s.count, p.floats, p.intervals, s.ints.High, s.ints.Low, floatBits(p.floatSum.High))
}

func (*sum) decode(r *reader, s *State) {
	s.count = r.int()
	floats := r.int()
	intervals := r.int()
	s.ints = exact.IntSum{High: r.int(), Low: r.int()}
	high := r.float()
	if floats != 0 || intervals != 0 {
		s.more = &sumParts{floats: floats, intervals: intervals, floatSum: exact.FloatSum{High: high}}
	}
}

func (p *sumParts) needsTail() bool {
	return p.floatSum.Low != 0 || p.floatSum.HasRest() || len(p.numerics) > 0 ||
		p.reals != 0 || p.months != 0 || p.days != 0 || p.micros != 0
}

func (p *sumParts) encodeTail(dst []byte) []byte {
	dst = appendInts(dst, floatBits(p.floatSum.Low), p.reals, p.months, p.days, p.micros, int64(len(p.numerics)))
	dst = appendDecimal(dst, p.floatSum.Rest)
	for _, s := range p.numerics {
		dst = appendInts(dst, int64(s.scale), s.count, s.padded, s.small.High, s.small.Low)
		dst = appendDecimal(dst, s.large)
	}
	return dst
}

func (p *sumParts) decodeTail(r *reader) {
	p.floatSum.Low = r.float()
	p.reals = r.int()
	p.months = r.int()
	p.days = r.int()
	p.micros = r.int()
	scales := r.int()
	p.floatSum.Rest = r.decimal()
	for ; scales > 0 && r.err == nil; scales-- {
		p.numerics = append(p.numerics, scaleSum{
			scale:  int(r.int()),
			count:  r.int(),
			padded: r.int(),
			small:  exact.IntSum{High: r.int(), Low: r.int()},
			large:  r.decimal(),
		})
	}
}

// decimalOf returns the exact value of a number.
func decimalOf(v value.Value) exact.Decimal {
	if v.Kind == value.Double {
		return exact.FromFloat(v.Float())
	}
	return exact.New(v.Unscaled(), v.Scale())
}

func numeric(d exact.Decimal, padded bool) (value.Value, error) {
	v, err := value.BigDecimal(d.Unscaled(), d.Scale())
	if err != nil {
		return value.Value{}, err
	}
	return v.WithPadding(padded), nil
}
